//go:build oldreleases

package released

func init() { Tested = All }
