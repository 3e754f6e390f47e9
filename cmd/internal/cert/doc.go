// Package cert creates and loads the hosts' TLS certificates and the key that encrypts gossip.
//
// Most clusters share a single Secret, from which each host derives both at startup:
//
//	ReadSecrets ─► NewKeyring ─┬─► gossip key
//	                           └─► key of a CA ─► certificate for this host's address
//
// Other clusters use their own files, created by `lockfs cert` and `lockfs keygen`. A daemon loads
// the certificates through a Source, which rereads the files when they change, so that a renewed
// certificate takes effect without a restart.
//
//	lockfs cert ca         ca.pem, ca-key.pem        the key stays with the operator
//	lockfs cert host NAME  NAME.pem, NAME-key.pem    signed by the CA, for the addresses of NAME
//	Load(Files) ─► Source ─► tls.Config              a new one for every handshake
//
// A host presents the same certificate on outgoing and incoming connections. The certificate must
// therefore allow both client and server authentication, and be valid for the address that other
// hosts connect to. Any host with a certificate signed by the CA can join, so each cluster needs
// its own CA.
package cert
