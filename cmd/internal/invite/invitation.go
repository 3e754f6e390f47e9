package invite

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/lockd/state"
)

// An invitation contains everything that a host needs to join a cluster. It is encoded as one line:
//
//	lockfs-invitation-FORMAT:BODY:SUM
//
// BODY is base64-encoded JSON, and SUM is the CRC-32 of BODY. Readers ignore unknown JSON fields.
type invitation struct {
	Cluster string         `json:"cluster"` // cluster ID
	Secrets cert.Secrets   `json:"secrets"`
	Hosts   []cluster.Peer `json:"hosts"`
	Level   uint32         `json:"level"`   // format level of the cluster
	Version string         `json:"version"` // lockfs version on the inviting host
}

const (
	invitationPrefix = "lockfs-invitation-"
	invitationFormat = "1"
	maxInvitingHosts = 5 // maximum number of hosts listed in an invitation
)

// line encodes the invitation, without a trailing newline.
func (v invitation) line() (string, error) {
	text, err := json.Marshal(v)
	body := base64.RawURLEncoding.EncodeToString(text)
	return invitationPrefix + invitationFormat + ":" + body + ":" + checksum(body), err
}

func checksum(body string) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(body))) }

var (
	invitationStart = regexp.MustCompile(invitationPrefix + `(?:([0-9]{1,4}):)?`)
	invitationRest  = regexp.MustCompile(`^([\w-]+):([0-9a-f]{8})`)

	errTruncatedInvitation = errors.New("the invitation is truncated or was modified; copy the whole line, or use a pipe: " + pipeExample)
)

const pipeExample = "ssh HOST sudo lockfs invite | sudo lockfs join"

// parseInvitation finds and decodes the invitation in text. The text may contain other lines, such
// as a login banner, and may have been wrapped by a mail client. Errors never quote the text, which
// contains the secret.
func parseInvitation(text []byte) (v invitation, err error) {
	compact := removeSpaces(text)
	starts := invitationStart.FindAllStringSubmatch(compact, 2)
	switch {
	case len(starts) == 0:
		return v, errors.New("there is no invitation in the input; if lockfs invite has failed, see its message: " + pipeExample)
	case len(starts) > 1:
		return v, errors.New("there are several invitations; pass only one")
	case starts[0][1] == "":
		return v, errTruncatedInvitation
	case starts[0][1] != invitationFormat:
		return v, fmt.Errorf("the invitation is from a later version of lockfs than this one (%s); install that version here", daemon.Version)
	}

	_, rest, _ := strings.Cut(compact, starts[0][0])
	parts := invitationRest.FindStringSubmatch(rest)
	if parts == nil || checksum(parts[1]) != parts[2] {
		return v, errTruncatedInvitation
	}
	body, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(body, &v) != nil || !v.isComplete() {
		return v, errTruncatedInvitation
	}

	if v.Level > state.NewestLevel {
		return v, fmt.Errorf("the cluster has format level %d, which this version of lockfs (%s) cannot read; install version %s here",
			v.Level, daemon.Version, v.Version)
	}
	return v, nil
}

func removeSpaces(text []byte) string {
	return strings.Join(strings.Fields(string(input.FileText(text))), "")
}

func (v invitation) isComplete() bool {
	isMalformed := func(p cluster.Peer) bool {
		_, _, addressErr := net.SplitHostPort(p.Address)
		_, _, gossipErr := net.SplitHostPort(p.Gossip)
		return addressErr != nil || gossipErr != nil
	}
	if v.Cluster == "" {
		return false
	}
	if len(v.Secrets) == 0 || len(v.Secrets) > 2 || slices.Contains(v.Secrets, cert.OwnCertificates) {
		return false
	}
	return len(v.Hosts) > 0 && !slices.ContainsFunc(v.Hosts, isMalformed)
}

// sharesSecret reports whether any of the given secrets is also in the invitation.
func (v invitation) sharesSecret(secrets cert.Secrets) bool {
	return slices.ContainsFunc(secrets, func(s cert.Secret) bool { return slices.Contains(v.Secrets, s) })
}
