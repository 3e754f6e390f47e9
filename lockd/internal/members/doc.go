// Package members finds out which files of a directory are members on other hosts. A file is a
// member while the PW or EX lock during which its value was committed is held.
//
// The replicated state only says which host has the file's host lock. Reports name the process, but
// they lag, and don't say whether it wrote the value. So a [Cache] asks the hosts: each one once for
// all of its files, and all of them in parallel.
//
// A follower reads its directory after every event, and should then pay only for what has changed.
// While it has an event stream, the other hosts relay the end of each lock through the log:
//
//	question (after entry 10) ──► host B ──► answer: token 7 wrote web1
//	                              host B ──► entry 15: released web1 ──► Cache.NoteChange
//
// Host B answers only once it has applied the entry that the question names. The answer therefore
// reflects all notices up to that entry, and stays true until a later entry brings a notice or a new
// value for the file. The Cache sees each notice before the follower does, so the read that an event
// causes never shows the state from before that event.
//
// Without a stream, nothing announces the end of a lock, and every read asks again. Old answers then
// serve only for a host that does not respond.
package members
