package released

// Tested lists the releases whose programs, manuals and examples the tests run, oldest first. By
// default it is only the last one, because compiling and running the others takes minutes.
// The build tag oldreleases adds the others. Stored data is always tested for [All].
var Tested = []Version{Last}
