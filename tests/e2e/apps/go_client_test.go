package apps

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// runGoClient is the main function of the Go client program. It implements the lock, lead, yield
// and contend commands; see [language]. Its other commands are described at their functions.
func runGoClient(args []string) int {
	commands := map[string]func(*client.Locks, []string) error{
		"lock": lockInGo, "lead": leadInGo, "yield": yieldInGo, "contend": contendInGo, "nest": nestInGo,
		"follow": followInGo, "exit": exitInGo, "convert": convertInGo,
		"campaign": campaignInGo, "follow-all": followAllInGo, "register": registerInGo,
	}
	locks, err := client.OpenLocks(args[1], client.LocksOptions{
		KeepValues: strings.HasSuffix(args[1], "/kept"),
		Lazy:       strings.HasSuffix(args[1], "/lazy/kept") || args[0] == "follow-all",
	})
	if err == nil {
		fmt.Println("ready")
		err = commands[args[0]](locks, args[2:])
	}
	if err == nil {
		return 0
	}
	fmt.Printf("%s: %s\n", errorClass(err), strings.ReplaceAll(err.Error(), "\n", "; "))
	return 1
}

// errorClass returns the name of the error class that the Python and Node.js packages use for the
// same failure as err.
func errorClass(err error) string {
	for kind, class := range map[error]string{
		client.ErrBusy: "BusyError", client.ErrTimeout: "LockTimeoutError", client.ErrLost: "LostError",
		client.ErrDisconnected: "DisconnectedError", client.ErrNotMounted: "NotMountedError",
		client.ErrUnsupported: "UnsupportedError",
	} {
		if errors.Is(err, kind) {
			return class
		}
	}
	return "LockError"
}

func waitForFile(ctx context.Context, path string) {
	for _, err := os.Stat(path); err != nil && ctx.Err() == nil; _, err = os.Stat(path) {
		time.Sleep(10 * time.Millisecond)
	}
}

func lockInGo(locks *client.Locks, args []string) error {
	key, start, end := args[0], args[2], args[3]
	seconds, err := strconv.ParseFloat(args[1], 64)
	if err != nil {
		return err
	}

	o := client.LockOptions{Try: seconds == 0}
	if !math.IsInf(seconds, 1) {
		o.Timeout = time.Duration(seconds * float64(time.Second))
	}

	waitForFile(context.Background(), start)
	err = locks.Do(context.Background(), key, o, func(ctx context.Context, _ *client.KeyLock) error {
		fmt.Println("held")
		waitForFile(ctx, end)
		return nil
	})
	if err == nil {
		fmt.Println("released")
	}
	return err
}

func leadInGo(locks *client.Locks, args []string) error {
	return locks.Lead(context.Background(), args[0], func(ctx context.Context, _ *client.KeyLock) error {
		fmt.Println("leader")
		<-ctx.Done()
		fmt.Println("deposed")
		return nil
	})
}

func yieldInGo(locks *client.Locks, args []string) error {
	ttl, err := time.ParseDuration(args[1] + "s")
	if err != nil {
		return err
	}
	err = locks.Do(context.Background(), args[0], client.LockOptions{Shared: true, TTL: ttl}, func(_ context.Context, l *client.KeyLock) error {
		fmt.Println("held")
		<-l.Blocked()
		return nil
	})
	if err == nil {
		fmt.Println("released")
	}
	return err
}

func contendInGo(locks *client.Locks, args []string) error {
	vectors, vectorsErr := readVectors(args[0])
	rounds, roundsErr := strconv.Atoi(args[2])
	if err := errors.Join(vectorsErr, roundsErr); err != nil {
		return err
	}

	results := make(chan error)
	for i, v := range vectors {
		go func() {
			for range rounds {
				results <- locks.Do(context.Background(), v.Key, client.LockOptions{}, func(_ context.Context, l *client.KeyLock) error {
					return recordToken(filepath.Join(args[1], strconv.Itoa(i)), l.Token())
				})
			}
		}()
	}
	for range rounds * len(vectors) {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}
