package ioc

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
)

var sampleUpdate = Update{Perm: 0o640, Files: []FileUpdate{
	{Name: "a", SetsValue: true, Value: []byte("1")},
	{Name: "b", Value: []byte{}, ChecksGeneration: true, Generation: 7},
}}

func TestOnlyAWholeUpdateIsDecoded(t *testing.T) {
	b := sampleUpdate.Encode()
	if u, err := DecodeUpdate(b); err != nil || !reflect.DeepEqual(u, sampleUpdate) {
		t.Errorf("DecodeUpdate = %+v, %v; want %+v", u, err, sampleUpdate)
	}
	for n := range b {
		if _, err := DecodeUpdate(b[:n]); !errors.Is(err, ErrMalformed) {
			t.Errorf("DecodeUpdate of the first %d bytes: %v, want ErrMalformed", n, err)
		}
	}
}

func FuzzUpdate(f *testing.F) {
	f.Add(sampleUpdate.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if u, err := DecodeUpdate(b); err == nil && !bytes.Equal(u.Encode(), b) {
			t.Errorf("%x is encoded again as %x", b, u.Encode())
		}
	})
}
