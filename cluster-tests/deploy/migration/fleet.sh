#!/bin/sh
# Makes the CAs, devices and revocation lists of a fleet in ./fleet.
set -e
mkdir fleet
cd fleet
cat > openssl.cnf <<'END'
[ca]
default_ca = own
[own]
database = ${ENV::CA}.index
certificate = ${ENV::CA}.crt
private_key = ${ENV::CA}.key
new_certs_dir = .
rand_serial = yes
default_md = sha256
default_days = 30
default_crl_days = 30
policy = any
[any]
commonName = supplied
[authority]
basicConstraints = critical,CA:TRUE
[device]
authorityKeyIdentifier = keyid
[complete]
authorityKeyIdentifier = keyid
[only_cas]
issuingDistributionPoint = critical,onlyCA:TRUE
[delta]
2.5.29.27 = critical,ASN1:INTEGER:1
END
request() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"; }
by() { ca=$1; shift; touch "$ca.index"; CA=$ca openssl ca -batch -notext -config openssl.cnf "$@"; }
root() { request -x509 -days 30 -subj "/CN=Fleet CA" -keyout "$1.key" -out "$1.crt"; }
issue() {
    ca=$1 name=$2 kind=$3
    shift 3
    request -subj "/CN=$name" -keyout "$name.key" -out "$name.csr"
    by "$ca" -in "$name.csr" -extensions "$kind" -out "$name.crt" "$@"
}

root ca
issue ca good device
# The same content with another signature.
echo authorityKeyIdentifier=keyid > device.ext
request -x509 -days 30 -subj /CN=again -keyout again.key -out self-signed.crt
for copy in first again; do
    openssl x509 -in self-signed.crt -CA ca.crt -CAkey ca.key -set_serial 7 -preserve_dates -clrext \
        -extfile device.ext -out "$copy.crt"
done
issue ca revoked device
issue ca old authority -startdate 20200101000000Z -enddate 20210101000000Z
by ca -gencrl -crlexts complete -crl_lastupdate 20240101000000Z -out before.crl
by ca -gencrl -crlexts complete -crl_lastupdate 20190101000000Z -crl_nextupdate 20190201000000Z -out ancient.crl
by ca -gencrl -crlexts only_cas -out only-cas.crl
by ca -gencrl -crlexts delta -out delta.crl
by ca -revoke revoked.crt
by ca -gencrl -crlexts complete -crl_lastupdate 20250101000000Z -out current.crl
by ca -gencrl -crlexts complete -crl_lastupdate 20200101000000Z -crl_nextupdate 20200201000000Z -out stale.crl
by ca -gencrl -out version-1.crl
cat before.crl current.crl > appended.crl
by ca -gencrl -crlexts complete -md sha224 | cat before.crl - > then-sha224.crl
cat ca.crt current.crl > with-list.crt

# A second CA with the same name and another key.
root successor
issue successor young device
by successor -gencrl -crlexts complete -out successor.crl
cat ca.crt successor.crt > rollover.crt
cat current.crl successor.crl > rollover.crl

# An intermediate CA, whose certificate the device sends along.
issue ca factory authority
issue factory built device
cat factory.crt >> built.crt
by factory -gencrl -crlexts complete -out factory.crl
by ca -revoke factory.crt
by ca -gencrl -crlexts complete | cat - factory.crl > closed-factory.crl
