package values

import "strconv"

// This file adds the rules for the first read after an open without a lock to the model.

// compareWithoutSync checks that once a write has returned, no host reads the old value.
func (w *world) compareWithoutSync(observer *process) {
	observer.MustReturn("ok", "open f rdonly "+w.file)
	value := observer.Call("read f 9999")
	observer.MustReturn("ok", "close f")
	w.expect("value without a sync", value, quote(w.model.value))
}

// readBySize has a reader on each host ask for the size, and read that much after another step. Each
// must get the value that it was told about, unless the latest one has the same size.
func (w *world) readBySize() {
	described := w.model.value
	for _, o := range w.observers {
		o.MustReturn(strconv.Itoa(len(described)), "open sized rdonly "+w.file, "fsize sized")
		defer o.MustReturn("ok", "close sized")
	}

	changes := []func(){w.set, w.close, w.fsync, w.appendInPosixView, w.reload}
	changes[w.drawBelow(len(changes))]()

	for _, o := range w.observers {
		got := o.Call("read sized " + strconv.Itoa(len(described)))
		if isLatest := len(w.model.value) == len(described) && got == quote(w.model.value); !isLatest {
			w.expect("value read by its size", got, quote(described))
		}
	}
}
