package raftadapter

import (
	"bufio"
	"net"

	"github.com/hashicorp/raft"
)

// This file is the follower's end of a pipeline.

// receiveBuffer is the size of a pipeline's read buffer, which lets most messages be read with one
// system call.
const receiveBuffer = 32 << 10

// acceptPipelines is the goroutine that accepts pipeline connections from leaders.
func (t *Transport) acceptPipelines() {
	for {
		conn, err := t.appends.Accept()
		if err != nil {
			return
		}
		t.goroutines.Go(func() { t.servePipeline(conn) })
	}
}

// servePipeline passes a pipeline's messages to raft, one at a time. It closes the connection on an
// invalid message. The leader then resends that message as a standalone RPC, whose response carries
// the reason.
func (t *Transport) servePipeline(conn net.Conn) {
	defer conn.Close()
	defer t.closeOnStop(conn)()

	messages, results := bufio.NewReaderSize(conn, receiveBuffer), make(chan raft.RPCResponse, 1)
	buf := make([]byte, 0, appendResponseSize)
	for {
		m, err := readAppendMessage(messages)
		if err != nil || t.validateRequest(m.AppendEntriesRequest) != nil {
			return
		}
		if t.passToRaft(t.running, raft.RPC{Command: m.AppendEntriesRequest, RespChan: results}) != nil {
			return
		}

		var result raft.RPCResponse
		select {
		case result = <-results:
		case <-t.running.Done():
			return
		}

		answer, isAnswer := result.Response.(*raft.AppendEntriesResponse)
		if result.Error != nil || !isAnswer {
			return
		}
		if m.wantsResponse {
			if _, err := conn.Write(encodeAppendResponse(buf, answer)); err != nil {
				return
			}
		}
	}
}
