//! Points in time as the API writes them.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use utoipa::ToSchema;

/// A time in RFC 3339 format, such as `2020-07-20T14:59:50.580Z`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, format = DateTime)]
pub struct Timestamp(pub u64);

/// The last millisecond of the year 9999.
const LAST_MS: u64 = 253_402_300_799_999;

impl Timestamp {
    pub fn now() -> Self {
        Self(troupemq_server::actor::mailbox::clock::wall_ms())
    }

    /// `2020-07-20T14:59:50Z`.
    pub fn without_fraction(self) -> String {
        let text = self.to_string();
        format!("{}Z", text.split('.').next().unwrap_or_default())
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = i128::from(self.0.min(LAST_MS)) * 1_000_000;
        let at =
            OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let (hour, minute, second, milli) = at.to_hms_milli();
        write!(
            f,
            "{:04}-{:02}-{:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z",
            at.year(),
            u8::from(at.month()),
            at.day()
        )
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let at = OffsetDateTime::parse(&String::deserialize(deserializer)?, &Rfc3339).map_err(
            |error| {
                de::Error::custom(format_args!(
                    "not a time such as 2020-07-20T14:59:50.580Z ({error})"
                ))
            },
        )?;
        Ok(Self(
            u64::try_from(at.unix_timestamp_nanos() / 1_000_000)
                .unwrap_or(0)
                .min(LAST_MS),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_any_zone_and_written_in_utc() {
        let read =
            |text: &str| serde_json::from_value::<Timestamp>(text.into()).map(|at| at.to_string());
        assert_eq!(
            read("2020-07-20T16:59:50.58+02:00").unwrap(),
            "2020-07-20T14:59:50.580Z"
        );
        assert_eq!(
            read("0001-01-01T00:00:00Z").unwrap(),
            "1970-01-01T00:00:00.000Z"
        );
        assert_eq!(Timestamp(u64::MAX).to_string(), "9999-12-31T23:59:59.999Z");
        assert!(
            read("2020-07-20")
                .unwrap_err()
                .to_string()
                .starts_with("not a time")
        );
    }
}
