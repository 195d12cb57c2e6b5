//! A `ServiceItem` is stored as an `Item::AwaitsRetained` of a client id that no client can have.
//! Releases that do not know such an item ignore it.

use bytestring::ByteString;

use crate::replica::backup::{Item, ServiceItem};

/// The filter is the key, U+0000 and the text.
const ACCESS: &str = "\0access";
/// The filter is the JSON, as for a position.
const BAN: &str = "\0ban";
const POSITION: &str = "\0position";

impl From<ServiceItem<'_>> for Item {
    fn from(item: ServiceItem<'_>) -> Self {
        let (client, filter) = match item {
            ServiceItem::AccessRecord { key, text } => (ACCESS, format!("{key}\0{text}")),
            ServiceItem::MalformedAccessRecord => (ACCESS, String::new()),
            ServiceItem::Ban(json) => (BAN, json.to_owned()),
            ServiceItem::Position(json) => (POSITION, json.to_owned()),
        };
        Self::AwaitsRetained {
            client: ByteString::from_static(client),
            filter: filter.into(),
        }
    }
}

impl Item {
    pub fn as_service_item(&self) -> Option<ServiceItem<'_>> {
        let Self::AwaitsRetained { client, filter } = self else {
            return None;
        };
        let filter: &str = filter;
        match &**client {
            ACCESS => Some(match filter.split_once('\0') {
                Some((key, text)) => ServiceItem::AccessRecord { key, text },
                None => ServiceItem::MalformedAccessRecord,
            }),
            BAN => Some(ServiceItem::Ban(filter)),
            POSITION => Some(ServiceItem::Position(filter)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_item_keeps_its_encoding() {
        let record = ServiceItem::AccessRecord {
            key: "k",
            text: "a\0b",
        };
        for (service_item, client, filter) in [
            (record, "\0access", "k\0a\0b"),
            (ServiceItem::MalformedAccessRecord, "\0access", ""),
            (ServiceItem::Ban("{}"), "\0ban", "{}"),
            (ServiceItem::Position("{}"), "\0position", "{}"),
        ] {
            let stored = Item::AwaitsRetained {
                client: client.into(),
                filter: filter.into(),
            };
            assert_eq!(Item::from(service_item), stored);
            assert_eq!(stored.as_service_item(), Some(service_item));
        }
    }
}
