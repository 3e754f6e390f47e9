package main

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// classpath is the path of the ZooKeeper JAR file in Debian's package. That file refers to all the
// other JARs that ZooKeeper needs.
const classpath = "/usr/share/java/zookeeper.jar"

// zkConfig is the template for a ZooKeeper node's configuration. It omits forceSync, which syncs
// the log to disk, because that is on by default.
const zkConfig = `tickTime=500
initLimit=20
syncLimit=10
dataDir=%s
clientPort=%d
clientPortAddress=127.0.0.1
maxClientCnxns=0
maxSessionTimeout=60000
admin.enableServer=false
4lw.commands.whitelist=srvr
%s`

func zookeeper(t topology) *service {
	s := &service{Name: "ZooKeeper", What: "three nodes; the lock recipe, which is fair", Kind: replicated}
	s.start = func(s *service, dir string) error { return startZooKeeper(s, dir, t) }
	s.dial = dialZooKeeper
	s.needsWarmUp = true
	var dead *server
	s.findLeader = func(s *service) (func() error, []string, error) {
		for i, address := range s.addresses {
			if mode, err := zkMode(address); err != nil {
				return nil, nil, err
			} else if mode == "leader" {
				dead = s.servers[i]
				return dead.kill, markImpatient(slices.Delete(slices.Clone(s.addresses), i, i+1)), nil
			}
		}
		return nil, nil, errors.New("ZooKeeper: no node leads")
	}
	s.restartLeader = func(s *service) error {
		if err := dead.start(syscall.SIGKILL); err != nil {
			return err
		}
		return awaitZooKeeper(s, slices.Index(s.servers, dead))
	}
	return s
}

func startZooKeeper(s *service, dir string, t topology) error {
	java, err := findProgram("java", "default-jre-headless")
	if err != nil {
		return err
	}
	if _, err := os.Stat(classpath); err != nil {
		return &missingPackage{"zookeeper"}
	}

	ports, err := reservePorts(3 * t.voters)
	if err != nil {
		return err
	}
	member := func(i, port int) string { return fmt.Sprintf("server.%d=127.0.0.1:%d:%d\n", i+1, port, ports[3*i+2]) }
	var exposedMembers []string
	for i := range t.voters {
		exposed, err := t.expose(ports[3*i+1])
		if err != nil {
			return err
		}
		exposedMembers = append(exposedMembers, member(i, exposed))
	}

	log4j := filepath.Join(dir, "log4j.properties")
	if err := os.WriteFile(log4j, []byte("log4j.rootLogger=ERROR, C\nlog4j.appender.C=org.apache.log4j.ConsoleAppender\n"+
		"log4j.appender.C.layout=org.apache.log4j.SimpleLayout\n"), 0o644); err != nil {
		return err
	}

	for i := range t.voters {
		name := fmt.Sprintf("zookeeper%d", i+1)
		data, config := filepath.Join(dir, name+".data"), filepath.Join(dir, name+".cfg")
		members := slices.Clone(exposedMembers)
		members[i] = member(i, ports[3*i+1]) // its own entry has the real port, not the proxy's
		if err := errors.Join(
			os.Mkdir(data, 0o755),
			os.WriteFile(filepath.Join(data, "myid"), []byte(fmt.Sprint(i+1)), 0o644),
			os.WriteFile(config, fmt.Appendf(nil, zkConfig, data, ports[3*i], strings.Join(members, "")), 0o644),
		); err != nil {
			return err
		}
		p, err := startServer(dir, name, syscall.SIGKILL, java, "-Xmx1g", "-Dlog4j.configuration=file:"+log4j, "-cp", classpath,
			"org.apache.zookeeper.server.quorum.QuorumPeerMain", config)
		if err != nil {
			return err
		}
		s.servers = append(s.servers, p)
		s.addresses = append(s.addresses, loopbackAddress(ports[3*i]))
	}

	for i := range t.voters {
		if err := awaitZooKeeper(s, i); err != nil {
			return err
		}
	}
	return nil
}

func awaitZooKeeper(s *service, i int) error {
	return waitForAnswer(s.servers[i], func() error { _, err := zkMode(s.addresses[i]); return err })
}

// zkMode returns the role of a ZooKeeper node: "leader" or "follower".
func zkMode(address string) (string, error) {
	c, err := net.DialTimeout("tcp", address, callLimit)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(callLimit)); err != nil {
		return "", err
	}
	if _, err := c.Write([]byte("srvr")); err != nil {
		return "", err
	}
	lines := bufio.NewScanner(c)
	for lines.Scan() {
		if mode, ok := strings.CutPrefix(lines.Text(), "Mode: "); ok {
			return mode, nil
		}
	}
	return "", errors.Join(fmt.Errorf("%s is neither leader nor follower yet", address), lines.Err())
}

// zkSession is the ZooKeeper session timeout.
const zkSession = 20 * time.Second

type noLog struct{}

func (noLog) Printf(string, ...any) {}

func dialZooKeeper(address string) (load.Client, error) {
	z := &zkClient{}
	z.address, z.impatient = strings.CutSuffix(address, impatient)
	return z, z.connect()
}

// zkClient is a connection to one ZooKeeper node, with its own session.
type zkClient struct {
	address   string
	impatient bool // calls time out after zkTimeout; see the constant impatient
	c         *zk.Conn
}

func (z *zkClient) connect() error {
	c, events, err := zk.Connect([]string{z.address}, zkSession, zk.WithLogger(noLog{}), zk.WithLogInfo(false))
	if err != nil {
		return err
	}
	z.c = c
	late := time.After(callLimit)
	for {
		select {
		case e := <-events:
			if e.State == zk.StateHasSession {
				return nil
			}
		case <-late:
			c.Close()
			return fmt.Errorf("ZooKeeper: no session with %s within %v", z.address, callLimit)
		}
	}
}

// createNode creates a persistent znode, unless it already exists.
func (z *zkClient) createNode(name string) (path string, err error) {
	path = "/" + name
	if _, err = z.c.Create(path, nil, 0, zk.WorldACL(zk.PermAll)); errors.Is(err, zk.ErrNodeExists) {
		err = nil
	}
	return path, err
}

func (z *zkClient) Lock(name string) (load.Lock, error) {
	if _, err := z.createNode(name); err != nil {
		return nil, err
	}
	return z.Fresh(name)
}

// Fresh returns a new lock without contacting the server. The ZooKeeper library creates the lock's
// znode on first use.
func (z *zkClient) Fresh(name string) (load.Lock, error) {
	l := &zkLock{z: z, path: "/" + name}
	l.newRecipe()
	return l, nil
}

// Value returns a handle for the named znode. The znode is not created until the first write.
func (z *zkClient) Value(name string) (load.Value, error) { return zkValue{z.c, "/" + name}, nil }

func (z *zkClient) Close() error { z.c.Close(); return nil }

type zkLock struct {
	z    *zkClient
	path string
	l    *zk.Lock
}

// newRecipe replaces the ZooKeeper library's lock object (its lock recipe) with a new one that uses
// the client's current session.
func (l *zkLock) newRecipe() { l.l = zk.NewLock(l.z.c, l.path, zk.WorldACL(zk.PermAll)) }

func (l *zkLock) Acquire() error {
	failed, err := l.callWithTimeout(l.l.Lock)
	return errors.Join(failed, err)
}

// Release unlocks the lock. A client that uses timeouts ignores a failed unlock, because
// callWithTimeout then closes the session, and that releases the lock too.
func (l *zkLock) Release() error {
	failed, err := l.callWithTimeout(l.l.Unlock)
	if !l.z.impatient {
		return failed
	}
	return err
}

// zkTimeout limits each call in the failover workload, so that the client can retry a stuck call.
// See the constant impatient.
const zkTimeout = time.Second

// callWithTimeout runs a lock operation, with a timeout if the client has timeouts enabled. It
// returns the operation's error in `failed`, and any error from reconnecting in err.
//
// With timeouts enabled, a failure makes the client reconnect with a new session. When a leader
// dies, the ZooKeeper library can leave a znode behind in the lock's queue. The client would wait
// behind that znode for as long as the old session lasted.
func (l *zkLock) callWithTimeout(call func() error) (failed, err error) {
	if !l.z.impatient {
		return call(), nil
	}
	done := make(chan error, 1)
	go func() { done <- call() }()
	select {
	case failed = <-done:
	case <-time.After(zkTimeout):
		failed = errors.New("no answer in time")
	}
	if failed != nil {
		l.z.c.Close()
		err = l.z.connect()
		l.newRecipe()
	}
	return failed, err
}

// Try approximates a try-lock, which the lock recipe lacks: it checks that the lock is free and
// then acquires it.
func (l *zkLock) Try() (bool, error) {
	children, _, err := l.z.c.Children(l.path)
	if err != nil && !errors.Is(err, zk.ErrNoNode) {
		return false, err
	}
	if len(children) > 0 {
		return false, nil
	}
	return true, l.l.Lock()
}

func (l *zkLock) Remove() error { return l.z.c.Delete(l.path, -1) }

type zkValue struct {
	c    *zk.Conn
	path string
}

// Read returns the connected node's copy of the value, which may be stale.
func (v zkValue) Read(p []byte) (int, error) {
	data, _, err := v.c.Get(v.path)
	if errors.Is(err, zk.ErrNoNode) {
		return 0, nil
	}
	return copy(p, data), err
}

func (v zkValue) Write(p []byte) error {
	_, err := v.c.Set(v.path, p, -1)
	if errors.Is(err, zk.ErrNoNode) {
		_, err = v.c.Create(v.path, p, 0, zk.WorldACL(zk.PermAll))
	}
	return err
}

func (v zkValue) Remove() error { return v.c.Delete(v.path, -1) }
