package released

// Tested lists the releases whose programs, manuals and examples the tests run, oldest first. By
// default it contains only the latest release, because compiling and running older ones takes
// minutes. The oldreleases build tag adds them. Tests of stored data always cover every release in
// [All].
var Tested = []Version{Last}
