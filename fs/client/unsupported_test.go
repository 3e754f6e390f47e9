//go:build !linux

package client_test

import (
	"errors"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
)

func TestCallsFailWithoutLinux(t *testing.T) {
	_, err := client.OpenLocks("/locks/orders", client.LocksOptions{})
	must(t, err, client.ErrUnsupported)
	_, err = client.Lock(t.Context(), "/locks/a", client.EX)
	must(t, err, errors.ErrUnsupported)
}
