package takeover

import (
	"fmt"
	"slices"
	"time"
)

// checkRequest decides whether another run, the process pid, may take over.
func (a *handoverAttempt) checkRequest(r *Request, pid int) Response {
	answer := Response{Version: a.Version, Name: a.Node.Name(), Host: a.Node.Identity().Host, Format: min(Format, r.Format),
		Cluster: a.Node.Identity().Cluster, Secrets: a.Secrets}
	level := a.Host.View().Level()
	switch own := MountNames(a.Options); {
	case !a.isReady:
		answer.Refused, answer.Do, answer.TryAgain = "the running daemon is not ready yet", "try again when its mounts respond; to change its settings before that, restart it", true
	case r.Instance != "" && a.source.IsPreviousInstance(r.Instance) && !a.source.allowsHandBack.Load():
		answer.Refused, answer.Do = "the instance "+r.Instance+" has handed over before, and the running daemon is a later one", "pass a different --instance"
		answer.Superseded = true
	case a.IsOutsideService(pid):
		answer.Refused = "the running daemon is a systemd service, and systemd could neither monitor nor stop a daemon outside the service"
		answer.Do = "run lockfs reload or systemctl reload lockfs"
	case r.Format == 0:
		answer.Refused, answer.Do = "version "+r.Version+" cannot take over from version "+a.Version, "restart the daemon"
	case r.Level < level:
		answer.Refused = fmt.Sprintf("version %s reads format level %d, and the cluster has level %d, which version %s reads", r.Version, r.Level,
			level, a.Version)
		answer.Do = "install a version that reads it; hosts can no longer be downgraded"
	case a.Secrets != "" && r.Level < firstLevelWithSecrets:
		answer.Refused, answer.Do = "version "+r.Version+" does not support secrets, and would be cut off from the cluster", "install version 0.4 or a later one"
	case a.Options.Witness != (len(r.Mounts) == 0):
		answer.Refused, answer.Do = "a reload cannot change the witness setting", "restart the daemon"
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

// sessionPerOpenFile is how long the session must be for each open file of a take-over. The host
// renews nothing while it describes its files, and cannot break that off. It takes about a quarter
// of this time.
const sessionPerOpenFile = 20 * time.Microsecond

// checkOpenFiles returns the refusal and its cure if a pause with so many open files could cost the
// session.
func checkOpenFiles(files int, session time.Duration) (refusal, cure string) {
	if most := int(session / sessionPerOpenFile); files > most {
		return fmt.Sprintf("%d files are open, and a session of %v allows a reload with at most %d", files, session, most),
			"try again when fewer files are open, or stop the daemon and start it with a longer --session-ttl"
	}
	return "", ""
}

// firstLevelWithSecrets is the format level that the first version with secret-file reads.
const firstLevelWithSecrets = 4
