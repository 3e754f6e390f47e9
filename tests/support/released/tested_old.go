//go:build oldreleases

package released

func init() { Tested = Select(All) }
