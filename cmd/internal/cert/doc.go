// Package cert makes and reads the certificates of a cluster's hosts and the key for their gossip.
//
// Most clusters have one Secret, from which each host derives both when it starts:
//
//	ReadSecrets ─► NewKeyring ─┬─► gossip key
//	                           └─► key of a CA ─► certificate for this host's address
//
// Other clusters have files of their own, which `lockfs cert` and `lockfs keygen` make. A daemon
// reads them through a Source, which follows the files on disk, so that a renewed certificate takes
// effect without a restart.
//
//	lockfs cert ca         ca.pem, ca-key.pem        the key stays with the operator
//	lockfs cert host NAME  NAME.pem, NAME-key.pem    signed by the CA, for the addresses of NAME
//	Load(Files) ─► Source ─► tls.Config              a new one for every handshake
//
// A host presents the same certificate for outgoing and incoming connections. So the certificate
// must permit both uses (server and client authentication), and be valid for the address that other
// hosts connect to. Any host with a certificate of the CA may join: use a CA for one cluster only.
package cert
