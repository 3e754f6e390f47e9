package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// Redis persistence flags: either sync the log before every reply, or write nothing to disk.
var (
	fsyncAlways = []string{"--appendonly", "yes", "--appendfsync", "always"}
	inMemory    = []string{"--appendonly", "no"}
)

func redisVolatile() *service {
	return redisService("Redis", "one server, nothing on disk; SET NX, polled: not fair", volatile, 1, inMemory)
}

// redisDurable describes a single Redis server that syncs every change. Unlike a replicated
// service, it cannot be local to every client, so the topology's round-trip time applies between
// the server and its clients.
func redisDurable(t topology) *service {
	s := redisService("Redis fsync", "one server, appendfsync always; SET NX, polled: not fair", durable, 1, fsyncAlways)
	delayRedisServers(s, t, 0)
	return s
}

// delayRedisServers puts the topology's round trip between the clients and the service's servers,
// except for the first localCount of them.
func delayRedisServers(s *service, t topology, localCount int) {
	start := s.start
	s.start = func(s *service, dir string) error {
		if err := start(s, dir); err != nil {
			return err
		}
		servers := strings.Split(s.addresses[0], ",")
		for i := localCount; i < len(servers); i++ {
			address, err := netip.ParseAddrPort(servers[i])
			if err != nil {
				return err
			}
			port, err := t.expose(int(address.Port()))
			if err != nil {
				return err
			}
			servers[i] = loopbackAddress(port)
		}
		s.addresses[0] = strings.Join(servers, ",")
		return nil
	}
}

// redlock describes three independent Redis servers. As with a replicated service, one of them is
// local to the client.
func redlock(t topology) *service {
	s := redisService("Redlock", "majority of three servers that know nothing of each other, appendfsync always, polled: not fair", durable,
		nodeCount, fsyncAlways)
	delayRedisServers(s, t, 1)
	s.unsupported = map[string]string{"W7": "no common value"}
	s.findLeader = func(s *service) (func() error, []string, error) { return s.servers[0].kill, s.addresses, nil }
	s.restartLeader = func(s *service) error {
		if err := s.servers[0].start(syscall.SIGKILL); err != nil {
			return err
		}
		return awaitRedis(s.servers[0], strings.Split(s.addresses[0], ",")[0])
	}
	return s
}

func redisService(name, what string, k kind, n int, flags []string) *service {
	s := &service{Name: name, What: what, Kind: k, dial: dialRedis, unsupported: map[string]string{"W5": "one server"}}
	s.start = func(s *service, dir string) error {
		binary, err := findProgram("redis-server", "redis-server")
		if err != nil {
			return err
		}

		ports, err := reservePorts(n)
		if err != nil {
			return err
		}

		var all []string
		for i, port := range ports {
			id := fmt.Sprintf("%s%d", strings.ReplaceAll(strings.ToLower(name), " ", "-"), i+1)
			args := append([]string{binary, "--port", fmt.Sprint(port), "--bind", "127.0.0.1", "--save", "", "--loglevel", "warning", "--dir", dir,
				"--appenddirname", id + ".data"}, flags...)
			p, err := startServer(dir, id, syscall.SIGKILL, args...)
			if err != nil {
				return err
			}
			s.servers = append(s.servers, p)
			all = append(all, loopbackAddress(port))
			if err := awaitRedis(p, loopbackAddress(port)); err != nil {
				return err
			}
		}
		s.addresses = []string{strings.Join(all, ",")}
		return nil
	}
	return s
}

// noRedisLog discards the Redis library's log messages, since its calls return the same errors.
type noRedisLog struct{}

func (noRedisLog) Printf(context.Context, string, ...any) {}

func init() { redis.SetLogger(noRedisLog{}) }

func awaitRedis(p *server, address string) error {
	return waitForAnswer(p, func() error {
		c := redis.NewClient(&redis.Options{Addr: address, MaxRetries: -1})
		defer c.Close()
		return c.Ping(context.Background()).Err()
	})
}

// redisClient has a connection to each Redis server. Holding a lock means holding it on a majority
// of them.
type redisClient struct {
	servers []*redis.Client
	token   string // stored in this client's lock keys to identify their owner
}

func dialRedis(address string) (load.Client, error) {
	c := &redisClient{token: rand.Text()}
	for a := range strings.SplitSeq(address, ",") {
		c.servers = append(c.servers, redis.NewClient(&redis.Options{Addr: a, PoolSize: 2, MaxRetries: -1, DialTimeout: time.Second,
			DialerRetries: 1, ReadTimeout: callLimit}))
	}
	return c, nil
}

func (c *redisClient) Lock(name string) (load.Lock, error)  { return redisLock{c, name}, nil }
func (c *redisClient) Fresh(name string) (load.Lock, error) { return redisLock{c, name}, nil }
func (c *redisClient) Value(name string) (load.Value, error) {
	return redisValue{c.servers[0], name}, nil
}

func (c *redisClient) Close() error {
	var errs []error
	for _, s := range c.servers {
		errs = append(errs, s.Close())
	}
	return errors.Join(errs...)
}

// callAll runs the callback concurrently for every server. It returns the number of calls that
// reported success, and the joined errors.
func (c *redisClient) callAll(do func(*redis.Client) (bool, error)) (n int, err error) {
	if len(c.servers) == 1 {
		done, err := do(c.servers[0])
		if done {
			n = 1
		}
		return n, err
	}

	type answer struct {
		done bool
		err  error
	}
	answers := make(chan answer, len(c.servers))
	for _, s := range c.servers {
		go func() {
			done, err := do(s)
			answers <- answer{done, err}
		}()
	}

	for range c.servers {
		a := <-answers
		if a.done {
			n++
		}
		err = errors.Join(err, a.err)
	}
	return n, err
}

type redisLock struct {
	c    *redisClient
	name string
}

const (
	redisTTL = 10 * time.Minute       // expiry time of a lock
	pollMin  = 100 * time.Microsecond // initial polling interval while waiting for a lock
	pollMax  = 2 * time.Millisecond   // maximum polling interval
)

func (l redisLock) Acquire() error {
	for wait := pollMin; ; wait = min(2*wait, pollMax) {
		got, err := l.Try()
		if got || err != nil {
			return err
		}
		// Jitter keeps two clients that each got one of the three servers from retrying in
		// lockstep.
		time.Sleep(wait/2 + time.Duration(time.Now().UnixNano())%wait)
	}
}

func (l redisLock) Try() (bool, error) {
	n, err := l.c.callAll(func(s *redis.Client) (bool, error) {
		return s.SetNX(context.Background(), l.name, l.c.token, redisTTL).Result()
	})
	if n > len(l.c.servers)/2 {
		return true, nil
	}
	if n > 0 {
		_ = l.Release() // undo the partial lock; the error only says it had no majority
	}
	if len(l.c.servers) > 1 { // a minority may be down
		err = nil
	}
	return false, err
}

// release is a Redis script that deletes a lock's key, but only if the calling client owns the
// lock.
var release = redis.NewScript(`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`)

func (l redisLock) Release() error {
	n, err := l.c.callAll(func(s *redis.Client) (bool, error) {
		n, err := release.Run(context.Background(), s, []string{l.name}, l.c.token).Int()
		return n == 1, err
	})
	if n > len(l.c.servers)/2 {
		return nil
	}
	return errors.Join(errors.New("the client does not hold the lock"), err)
}

func (l redisLock) Remove() error { return nil }

type redisValue struct {
	c    *redis.Client
	name string
}

func (v redisValue) Read(p []byte) (int, error) {
	data, err := v.c.Get(context.Background(), v.name).Bytes()
	if errors.Is(err, redis.Nil) {
		return 0, nil
	}
	return copy(p, data), err
}

func (v redisValue) Write(p []byte) error { return v.c.Set(context.Background(), v.name, p, 0).Err() }
func (v redisValue) Remove() error        { return v.c.Del(context.Background(), v.name).Err() }
