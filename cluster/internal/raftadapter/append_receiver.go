package raftadapter

import (
	"bufio"
	"net"

	"github.com/hashicorp/raft"
)

// This file is the follower's end of a pipeline.

// receiveBuffer is the size of the buffer for messages. Most of them are read with one system call.
const receiveBuffer = 32 << 10

// acceptPipelines is the goroutine that accepts the pipelines of leaders.
func (t *Transport) acceptPipelines() {
	for {
		conn, err := t.appends.Accept()
		if err != nil {
			return
		}
		t.goroutines.Go(func() { t.servePipeline(conn) })
	}
}

// servePipeline gives the messages of a pipeline to raft, one after the other. It ends the
// connection at a message that is not valid. The leader then repeats that message as a single call,
// whose answer has the reason.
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
