package process

import (
	"os"
	"testing"
)

func TestMonitorThreadIsListedUnderTheNameOfItsProcess(t *testing.T) {
	<-StartNamedThread(MonitorThread)
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		t.Fatal(err)
	}
	for _, thread := range threads {
		if tid, _ := parseNumber([]byte(thread.Name())); readName(uint32(tid)) == MonitorThread {
			if info, err := ReadInfo(uint32(tid)); err != nil || info.Comm != Comm(uint32(os.Getpid())) {
				t.Errorf("ReadInfo = %+v, %v, want the name of the process", info, err)
			}
			return
		}
	}
	t.Error("no thread has the monitor's name")
}
