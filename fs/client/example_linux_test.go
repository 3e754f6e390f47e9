package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
)

func Example() {
	ctx := context.Background()
	// Lock waits until no other process on any host holds the lock.
	l, err := client.Lock(ctx, "/locks/nightly", client.EX)
	if err != nil {
		log.Fatal(err)
	}
	defer l.Unlock()
	fmt.Println("the job runs")
	// Output: the job runs
}

// Do holds the lock on a key while it runs a function.
func ExampleLocks_Do() {
	orders, err := client.OpenLocks("/locks/orders-by-id", client.LocksOptions{})
	if err != nil {
		log.Fatal(err)
	}
	err = orders.Do(context.Background(), "1234", client.LockOptions{Timeout: time.Minute},
		func(ctx context.Context, lock *client.KeyLock) error {
			fmt.Println("charging order 1234") // pass ctx and lock.Token() to the payment service
			return nil
		})
	if err != nil {
		log.Fatal(err)
	}
	// Output: charging order 1234
}

// Lock stops waiting when its context is done, and withdraws its request.
func ExampleLock_timeout() {
	l, err := client.Lock(context.Background(), "/locks/nightly", client.EX)
	if err != nil {
		log.Fatal(err)
	}
	defer l.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_, err = client.Lock(ctx, "/locks/nightly", client.EX)
	fmt.Println(errors.Is(err, context.DeadlineExceeded))
	// Output: true
}

func ExampleTryLock() {
	l, err := client.TryLock("/locks/nightly", client.EX)
	switch {
	case errors.Is(err, client.ErrBusy):
		fmt.Println("it runs already")
		return
	case err != nil:
		log.Fatal(err)
	}
	defer l.Unlock()
	fmt.Println("the job runs")
	// Output: the job runs
}

// Increment a counter by reading and replacing the value under a lock.
func ExampleHeldLock_SetValue() {
	for range 3 {
		l, err := client.Lock(context.Background(), "/locks/counter", client.EX)
		if err != nil {
			log.Fatal(err)
		}
		value, err := l.Value()
		if err != nil {
			log.Fatal(err)
		}
		n, _ := strconv.Atoi(string(value)) // a new file is empty
		if err := l.SetValue(fmt.Append(nil, n+1)); err != nil {
			log.Fatal(err)
		}
		fmt.Println(n + 1)
		l.Unlock()
	}
	// Output:
	// 1
	// 2
	// 3
}

// A batch job works until another process needs the lock.
func ExampleHeldLock_Blocked() {
	l, err := client.Lock(context.Background(), "/locks/batch", client.EX)
	if err != nil {
		log.Fatal(err)
	}
	done := make(chan bool)
	go func() { // this would be another process, on any host
		other, err := client.Lock(context.Background(), "/locks/batch", client.EX)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("the other one has it")
		other.Unlock()
		close(done)
	}()
	for {
		select {
		case <-l.Lost():
			log.Fatal(l.Err())
		case <-l.Blocked():
			fmt.Println("making room")
			l.Unlock()
			<-done
			return
		case <-time.After(10 * time.Millisecond): // one unit of work
		}
	}
	// Output:
	// making room
	// the other one has it
}

// This example limits a rolling restart to two processes at a time across all hosts.
func ExampleLockSlot() {
	l, err := client.LockSlot(context.Background(), "/locks/restart", 2)
	if err != nil {
		log.Fatal(err)
	}
	defer l.Unlock()
	fmt.Println("restarting in a slot of two:", l.Slot() <= 2)
	// Output: restarting in a slot of two: true
}

// The leader publishes its address as the value that the other processes observe.
func ExampleCampaign() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	// Campaign waits until this process is the leader.
	l, err := client.Campaign(ctx, "/locks/leader", []byte("10.0.0.1:80"))
	if err != nil {
		log.Fatal(err)
	}
	for leader, err := range client.Observe(ctx, "/locks/leader") { // any process can observe
		switch {
		case err != nil:
			log.Fatal(err)
		case leader == nil:
			fmt.Println("there is no leader")
			return
		}
		fmt.Printf("the leader is %s\n", leader)
		l.Unlock()
	}
	// Output:
	// the leader is 10.0.0.1:80
	// there is no leader
}

func ExampleWatch() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	events := client.Watch(ctx, "/locks") // reports events from this point on
	l, err := client.Lock(ctx, "/locks/watched", client.EX)
	if err != nil {
		log.Fatal(err)
	}
	l.Unlock()
	for event, err := range events {
		if err != nil {
			log.Fatal(err)
		}
		if event.Path == "/watched" {
			fmt.Println(event.Kind)
		}
		if event.Kind == "released" {
			break
		}
	}
	// Output:
	// created
	// granted
	// released
}

// A reentrant lock lets a function take a lock whether or not its caller already holds that lock.
func ExampleLockReentrant() {
	reindex := func(ctx context.Context) {
		_, l, err := client.LockReentrant(ctx, "/locks/schema", client.EX)
		if err != nil {
			log.Fatal(err)
		}
		defer l.Unlock()
		fmt.Println("reindexed")
	}
	ctx, l, err := client.LockReentrant(context.Background(), "/locks/schema", client.EX)
	if err != nil {
		log.Fatal(err)
	}
	defer l.Unlock()
	reindex(ctx) // joins the lock, and leaves it held
	// Output: reindexed
}

// A volume stays locked while the program that manages it restarts.
func ExampleHeldLock_Leave() {
	ctx := context.Background()
	l, err := client.Lock(ctx, "/locks/volume", client.EX, ioc.Persistent)
	if err != nil {
		log.Fatal(err)
	}
	l.Leave() // as if the process had exited

	next, err := client.Lock(ctx, "/locks/volume", client.EX, ioc.Adopt, ioc.Persistent)
	if err != nil {
		log.Fatal(err)
	}
	defer next.Unlock()
	fmt.Println(next.Token() > l.Token())
	// Output: true
}

// Change two values atomically.
func ExampleUpdate() {
	if err := os.MkdirAll("/locks/release", 0o755); err != nil {
		log.Fatal(err)
	}
	err := client.Update(context.Background(), "/locks/release", func(tx *client.Tx) error {
		current, err := tx.Get("current")
		if err != nil {
			return err
		}
		tx.Set("previous", current)
		tx.Set("current", []byte("v42"))
		return nil
	})
	fmt.Println(err)
	// Output: <nil>
}
