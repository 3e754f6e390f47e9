package takeover

import (
	"fmt"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cluster"
)

// checkRequest decides whether the new daemon with the given PID may take over, and returns the
// response to send it.
func (a *handoverAttempt) checkRequest(r *Request, pid int) Response {
	answer := Response{Version: a.Version, Name: a.Node.Name(), Host: a.Node.Identity().Host, Format: min(Format, r.Format),
		Cluster: a.Node.Identity().Cluster, Secrets: a.Secrets}
	level := a.Host.View().Level()

	switch own := MountNames(a.Options); {
	case !a.isReady:
		answer.Refused = "the running daemon is not ready yet"
		answer.Do = "try again when its mounts respond; to change its settings before that, restart it"
		answer.TryAgain = true
	case r.Instance != "" && a.source.IsPreviousInstance(r.Instance) && !a.source.allowsHandBack.Load():
		answer.Refused = "the instance " + r.Instance + " has handed over before, and the running daemon is a later one"
		answer.Do = "pass a different --instance"
		answer.Superseded = true
	case a.Node.IsQuarantined():
		answer.Refused = "this host is in quarantine, because its state differs from the leader's"
		answer.Do = "see lockfs help recovery recover-a-host-whose-state-differs"
	case a.IsOutsideService(pid):
		answer.Refused = "the running daemon is a systemd service, and systemd could neither monitor nor stop a daemon outside the service"
		answer.Do = "run lockfs reload or systemctl reload lockfs"
	case r.Level < level:
		answer.Refused = fmt.Sprintf("version %s reads format level %d, and the cluster has level %d, which version %s reads", r.Version, r.Level,
			level, a.Version)
		answer.Do = "install a version that reads it; only a restore leads back to an older one"
	case cluster.IsTooOld(r.Version):
		answer.Refused = "version " + r.Version + " cannot take over from version " + a.Version
		answer.Do = "downgrade to " + cluster.OldestVersion + " first, on every host"
	case a.Options.Witness != (len(r.Mounts) == 0):
		answer.Refused = "a reload cannot change the witness setting"
		answer.Do = "restart the daemon"
	case !slices.Equal(own, r.Mounts):
		answer.Refused = fmt.Sprintf("the running daemon serves %v, and not %v", own, r.Mounts)
		answer.Do = "pass the same mount points in the same order; to change them, restart the daemon"
	default:
		files := 0
		for _, m := range a.mounts {
			files += m.OpenFiles()
		}
		answer.Refused, answer.Do = checkOpenFiles(files, a.Host.SessionTTL())
	}
	return answer
}

// sessionPerOpenFile is the time that a reload allows for exporting one open file, about four times
// the actual cost. The total must fit in the session TTL, because the export cannot be interrupted
// to renew the session.
const sessionPerOpenFile = 20 * time.Microsecond

// checkOpenFiles refuses a reload if so many files are open that the session could expire before
// the reload finishes. It returns the reason and advice for the operator, or empty strings if the
// reload may proceed.
func checkOpenFiles(files int, session time.Duration) (refusal, cure string) {
	if most := int(session / sessionPerOpenFile); files > most {
		return fmt.Sprintf("%d files are open, and a session of %v allows a reload with at most %d", files, session, most),
			"try again when fewer files are open, or stop the daemon and start it with a longer --session-ttl"
	}
	return "", ""
}
