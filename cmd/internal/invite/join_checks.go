package invite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
)

// check runs every check that is possible before the daemon starts, and returns an error if this
// host cannot join. It changes nothing on the host, but sets j.service, j.settings, j.isMember and
// j.isWaiting.
func (j *joiner) check(ctx context.Context) error {
	if err := j.checkService(); err != nil {
		return err
	}
	if err := j.chooseSettings(); err != nil {
		return err
	}

	self, err := j.checkData()
	if err != nil {
		return err
	}
	self.MayBeAbsent = !j.reset && j.isKind("transient", j.transient)
	plan := daemon.JoinPlan{Settings: j.settings, Secrets: j.invitation.Secrets, Peers: j.invitation.Hosts, Returner: self, PID: j.service.pid}
	err = daemon.CheckJoin(ctx, j.setup, plan)
	if j.reset && (errors.Is(err, cluster.ErrRemoved) || errors.Is(err, cluster.ErrCopied)) {
		plan.Returner = cluster.ReturningHost{}
		err = daemon.CheckJoin(ctx, j.setup, plan)
	}

	j.isMember = plan.Returner.ID != ""
	if j.isMember && j.reset && err == nil {
		return &exit.Error{What: "--reset would turn this into a new host, but the cluster still lists it as a member", Code: exit.Refused,
			Do: "to keep its current data, omit --reset; if this machine is a copy of that member, start the original and try again; " +
				"only if it is the member itself, remove it with lockfs leave NAME on another host first"}
	}
	return err
}

// isOwnCluster reports whether the invitation is for the cluster that this host already belongs to.
//
// A matching cluster ID is not always enough. If a cluster is created in a machine image, every
// clone of the image runs a separate one-host cluster with the same ID. If this host is its
// cluster's only member, the invitation must therefore also come from this host's address.
func (j *joiner) isOwnCluster(own daemon.Membership) bool {
	inviter := j.invitation.Hosts[0]
	isOwnInvitation := own.Tree.Names[inviter.Address] != "" || (len(own.Peers) > 0 && own.Peers[0] == inviter)
	return own.Cluster == j.invitation.Cluster && (own.Tree.Hosts > 1 || isOwnInvitation)
}

// checkService verifies that the machine can mount FUSE file systems, and that `lockfs join` can
// stop and start the daemon if necessary.
func (j *joiner) checkService() (err error) {
	if !j.noStart {
		j.service, err = readService()
		if err != nil {
			return err
		}
	}
	switch m := j.daemonInfo; {
	case m != nil && m.PID != j.service.pid:
		return &exit.Error{What: fmt.Sprintf("a daemon that join cannot stop is using %s (pid %d)", j.setup.DataDir, m.PID),
			Do: "stop it first; a daemon that /etc/fstab or a script starts needs --no-start as well", Code: exit.Unavailable}
	case m == nil && j.service.pid != 0 && !settings.LacksAddress(j.setup.Value("bind")): // a daemon that lacks its address is just waiting for it
		return &exit.Error{What: unit + " is running, but is not responding in " + j.setup.DataDir, Do: "pass its --config, or stop it first",
			Code: exit.Unavailable}
	case j.noStart, j.isKind("witness", j.witness):
		return nil
	}

	// This host may become a voter as soon as it joins. If it then failed to mount and exited, a
	// cluster that had only one host before would lose its quorum.
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return &exit.Error{What: "this machine cannot mount: " + err.Error(), Do: "run modprobe fuse, pass the device to its container, or join with --witness",
			Code: exit.Unavailable, Err: err}
	}
	return device.Close()
}

// chooseSettings works out what `lockfs join` must store for the daemon, and puts it in j.settings.
// It fails if the operator has set a conflicting value in a flag, the environment or the
// configuration file.
func (j *joiner) chooseSettings() error {
	s := j.setup
	v := j.invitation
	var join []string
	for _, h := range v.Hosts {
		join = append(join, h.Gossip)
	}
	j.settings = map[string]string{"cluster-id": v.Cluster, "join": strings.Join(join, ","), "secret-file": secretFileOf(s)}

	if j.name != "" {
		j.settings["name"] = j.name
	}
	for key, isAsked := range map[string]bool{"witness": j.witness, "transient": j.transient} {
		isOnlyStored := s.Stored[key] != "" && s.Own[key].Value == ""
		if isAsked || isOnlyStored {
			j.settings[key] = strconv.FormatBool(j.isKind(key, isAsked))
		}
	}

	for _, key := range []string{"cluster-id", "name", "witness", "transient"} {
		if own, isGiven := s.Own[key]; isGiven && j.settings[key] != "" && own.Value != j.settings[key] {
			return &exit.Error{Path: own.Source, What: fmt.Sprintf("this setting is %s, and join needs %s", own.Value, j.settings[key]),
				Do: "remove the setting", Code: exit.Usage}
		}
	}

	if own, isGiven := s.Own["join"]; isGiven && own.Value != j.settings["join"] {
		j.note(fmt.Sprintf("%s takes precedence over the hosts of the invitation; remove the setting unless it leads to that cluster", own.Source))
	}
	if own, isGiven := s.Own["secret-file"]; isGiven {
		if secrets, err := readSecrets(s); err != nil {
			return err
		} else if secrets != nil && !v.sharesSecret(secrets) {
			return &exit.Error{Path: own.Source, What: own.Value + " has a different secret from the invitation",
				Do: "if the inviting host was reinstalled, invite it from this one instead; to change the cluster, remove this setting", Code: exit.Refused}
		}
	}
	return j.chooseBind()
}

// isKind reports whether a boolean setting, "witness" or "transient", will be true once this host
// has joined. isAsked says whether the user passed the corresponding flag, --witness or
// --transient, to `lockfs join`.
func (j *joiner) isKind(key string, isAsked bool) bool {
	if j.changesKind {
		return isAsked || j.setup.Own[key].Value == "true"
	}
	return isAsked || j.setup.Value(key) == "true"
}

// chooseBind adds a bind address to j.settings, unless the operator has already set one. If this
// host is already a member and --address was not passed, the stored bind address is kept, provided
// that the machine still has that address.
func (j *joiner) chooseBind() (err error) {
	s := j.setup
	ip := j.address
	if err := checkBind(s, ip); err != nil {
		return err
	}
	if ip.IsValid() && settings.LacksAddress(ip.String()) {
		return &exit.Error{Path: "--address " + ip.String(), What: "this machine has no such address", Do: "use one of its own addresses", Code: exit.TryLater}
	}

	_, isGiven := s.Own["bind"]
	if isGiven || (!ip.IsValid() && j.canKeepStoredBind()) {
		return nil
	}
	if !ip.IsValid() {
		ip, err = findAddressTowards(j.invitation.Hosts)
	}
	j.settings["bind"] = ip.String()
	return err
}

// canKeepStoredBind reports whether a bind address is stored for the inviting cluster, and the
// machine still has that address.
func (j *joiner) canKeepStoredBind() bool {
	bind := j.setup.Stored["bind"]
	return bind != "" && j.setup.Stored["cluster-id"] == j.invitation.Cluster && !settings.LacksAddress(bind)
}

// checkData returns an error if joining would abandon this host's existing files or its current
// cluster, unless --reset was passed. If the data directory already belongs to the inviting
// cluster, it returns the host's identity in that cluster.
func (j *joiner) checkData() (self cluster.ReturningHost, err error) {
	dir := j.setup.DataDir
	var own daemon.Membership
	if j.daemonInfo != nil {
		own = *j.daemonInfo
	} else if id, view, err := storage.ReadStopped(dir); err == nil {
		own = daemon.Membership{Cluster: id.Cluster, HostID: id.Host, Tree: daemon.DescribeTree(view)}
		if id.Joined { // a log kept in memory leaves no trace of other hosts
			own.Tree.Hosts = max(own.Tree.Hosts, 2)
		}
	} else if !j.reset || errors.Is(err, storage.ErrInUse) || errors.Is(err, os.ErrPermission) {
		return self, &exit.Error{Path: dir, What: err.Error(), Code: exit.NoInput, Err: err}
	}

	j.isWaiting = own.Cluster == "" && own.HostID != ""
	const withReset = "pass --reset, which keeps the old data in the data directory as old-TIME"
	inviter := own.Tree.Names[j.invitation.Hosts[0].Address]
	switch named := j.setup.Value("cluster-id"); {
	case j.isOwnCluster(own):
		self.ID = own.HostID
		if len(own.Peers) > 0 {
			self.Address = own.Peers[0].Address
		}
	case j.reset:
	case own.Tree.Hosts > 1 && inviter != "":
		return self, &exit.Error{Code: exit.Refused,
			What: fmt.Sprintf("the invitation is for another cluster, but comes from the address of %s, a host of this one", inviter),
			Do: fmt.Sprintf("if %s has lost its data, run lockfs leave --force %[1]s here, and let it join this cluster with --reset; "+
				"to abandon this cluster instead, for example after a restore, %s", inviter, withReset)}
	case own.Tree.Hosts > 1 || !slices.Contains([]string{"", j.invitation.Cluster}, named):
		return self, &exit.Error{What: fmt.Sprintf("this host belongs to the cluster %s, and the invitation is for %s", cmp.Or(own.Cluster, named),
			j.invitation.Cluster), Do: "to move it, run lockfs leave if that cluster has other hosts, and " + withReset, Code: exit.Refused}
	case own.Tree.Files > 0 || own.Tree.Locks > 0:
		return self, &exit.Error{Code: exit.Refused,
			What: fmt.Sprintf("this host has its own tree (files and directories: %d, locks: %d), and trees cannot be merged",
				own.Tree.Files, own.Tree.Locks),
			Do: "to keep that tree, run lockfs invite here and lockfs join on the other host; to abandon it, " + withReset}
	}
	return self, nil
}
