//go:build linux

package javapeer

import (
	"context"
	"slices"
	"strings"
	"time"
)

// Must is like Do, but fails the test if the command returns an error.
//
// On a busy machine, the Java client's first connection attempt may fail. The client then sends nothing until its
// reconnect timer fires, so Must retries the commands in repeatableOps for as long as they fail for that reason.
func (p *Peer) Must(c Command) Answer {
	p.t.Helper()
	a := p.Do(c)
	if slices.Contains(repeatableOps, c["op"]) {
		a = p.RepeatWhile(c, a, func(a Answer) bool { return strings.Contains(a.Error, notConnected) })
	}
	if a.Error != "" {
		p.t.Fatalf("%v: %s", c, a.Error)
	}
	return a
}

// Do sends a command to the Java client and returns the response.
//
// On a busy machine, a client's first rollback may take longer than the coordinator waits for it (AnswerTimeout). Do
// then polls the transaction's status, and returns the status that the coordinator's next attempt reaches. If a
// rollback fails in less time than that, its response is returned unchanged.
func (p *Peer) Do(c Command) Answer {
	p.t.Helper()
	began := time.Now()
	a := p.ask(c)
	if c["op"] == "rollback" && time.Since(began) >= AnswerTimeout {
		a = p.RepeatWhile(Command{"op": "status", "xid": c["xid"]}, a, RollsBack)
	}
	return a
}

// RollsBack reports whether the status in a response shows that a rollback is still in progress.
func RollsBack(a Answer) bool { return a.Status == "Rollbacking" || a.Status == "RollbackRetrying" }

// RepeatWhile repeats a command for as long as preliminary returns true for the latest response, starting with last. It
// returns the latest response, and gives up after Timeout.
func (p *Peer) RepeatWhile(c Command, last Answer, preliminary func(Answer) bool) Answer {
	p.t.Helper()
	if preliminary(last) {
		p.t.Logf("the Java client has answered %+v; waiting for another answer to %v", last, c)
	}
	ctx, cancel := context.WithTimeout(p.t.Context(), Timeout)
	defer cancel()
	for preliminary(last) {
		select {
		case <-time.After(100 * time.Millisecond):
			last = p.Do(c)
		case <-ctx.Done():
			return last
		}
	}
	return last
}

// ask sends a command and reads the response.
//
// The Java client closes a connection on which it has received nothing for 15 seconds. That can happen on a busy
// machine, and the client then loses the reply that it is waiting for. In that case ask repeats a transaction manager
// request, as Seata's own transaction template does.
func (p *Peer) ask(c Command) Answer {
	p.t.Helper()
	const maxAttempts = 3
	for attempt := 1; ; attempt++ {
		logOffset := p.log.len()
		p.Write(c)
		a := p.Read()
		lost := strings.Contains(a.Error, "RPC timeout") && strings.Contains(p.log.String()[logOffset:], closedAsIdle)
		if !lost || !slices.Contains(repeatableOps, c["op"]) || attempt == maxAttempts {
			return a
		}
		p.t.Logf("%v: the Java client has closed its connection as idle, and asks again", c)
	}
}

// Parts of the log lines and error messages of Seata's Java client.
const (
	closedAsIdle = "] read idle."
	notConnected = "No available service"
)

// AnswerTimeout is the default value of the coordinator's answer-timeout setting.
const AnswerTimeout = 15 * time.Second

// repeatableOps lists the commands that are safe to retry: the requests of the transaction manager.
var repeatableOps = []any{"begin", "commit", "rollback", "status"}
