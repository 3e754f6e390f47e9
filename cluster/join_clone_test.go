package cluster

import (
	"errors"
	"testing"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
)

func TestOnlyRepeatedRenewalsProveAClone(t *testing.T) {
	var d cloneDetector
	for _, s := range []*clusterpb.EarlierSession{nil, {Renewed: 7}, {Renewed: 7}, {Renewed: 9}, {Renewed: 9}, nil} {
		if err := d.check(s); err != nil {
			t.Fatalf("after %v: %v", s, err)
		}
	}
	if err := d.check(&clusterpb.EarlierSession{Renewed: 12}); !errors.Is(err, ErrRefused) {
		t.Errorf("the third renewal gives %v", err)
	}
}
