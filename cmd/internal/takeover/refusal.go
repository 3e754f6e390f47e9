package takeover

import (
	"fmt"
	"slices"
	"time"
)

// answerRequest decides whether another run, the process pid, may take over.
func (a *attempt) answerRequest(r *Request, pid int) Answer {
	answer := Answer{Version: a.Version, Name: a.Node.Name(), Host: a.Node.Identity().Host, Format: min(Format, r.Format),
		Cluster: a.Node.Identity().Cluster, Secrets: a.Secrets}
	level := a.Host.View().Level()
	switch own := MountNames(a.Options); {
	case !a.isReady:
		answer.Refused, answer.Do, answer.TryAgain = "the running daemon is not ready yet", "try again when its mounts answer; to give it other settings before that, stop it and start it again", true
	case r.Instance != "" && a.giver.IsFormer(r.Instance) && !a.giver.givesBack.Load():
		answer.Refused, answer.Do = "the instance "+r.Instance+" has handed over before, and the running daemon is a later one", "give another --instance"
		answer.Superseded = true
	case a.IsOutsideService(pid):
		answer.Refused = "the running daemon is a service of systemd, which could neither watch nor stop a daemon outside the service"
		answer.Do = "run lockfs reload or systemctl reload lockfs"
	case r.Format == 0:
		answer.Refused, answer.Do = "version "+r.Version+" cannot take over from version "+a.Version, "stop the daemon and start it again"
	case r.Level < level:
		answer.Refused = fmt.Sprintf("version %s reads format level %d, and the cluster has level %d, which version %s reads", r.Version, r.Level,
			level, a.Version)
		answer.Do = "install a version that reads it; a host cannot go back any more"
	case a.Secrets != "" && r.Level < firstLevelWithSecrets:
		answer.Refused, answer.Do = "version "+r.Version+" knows no secret, and would lose the cluster", "install version 0.4 or a later one"
	case a.Options.Witness != (len(r.Mounts) == 0):
		answer.Refused, answer.Do = "a reload cannot change the setting witness", "stop the daemon and start it again"
	case !slices.Equal(own, r.Mounts):
		answer.Refused = fmt.Sprintf("the running daemon serves %v, and not %v", own, r.Mounts)
		answer.Do = "give the same mount points in the same order; to change them, stop the daemon and start it again"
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
		return fmt.Sprintf("%d files are open, and a session of %v lasts for a pause with %d at most", files, session, most),
			"try again when fewer files are open, or stop the daemon and start it with a longer --session-ttl"
	}
	return "", ""
}

// firstLevelWithSecrets is the format level that the first version with secret-file reads.
const firstLevelWithSecrets = 4
