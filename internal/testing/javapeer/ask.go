//go:build linux

package javapeer

import (
	"context"
	"slices"
	"strings"
	"time"
)

// Must is Do for a command that has to succeed.
//
// A client whose first connection has failed, as can happen on a busy machine, sends nothing until its timer has connected it again.
func (p *Peer) Must(c Command) Answer {
	p.t.Helper()
	a := p.Do(c)
	if slices.Contains(repeatable, c["op"]) {
		a = p.RepeatWhile(c, a, func(a Answer) bool { return strings.Contains(a.Error, notConnected) })
	}
	if a.Error != "" {
		p.t.Fatalf("%v: %s", c, a.Error)
	}
	return a
}

// Do gives a command and returns its answer.
//
// On a busy machine a client may need longer for its first rollback than the coordinator waits for it. The status is then the one that
// the coordinator's next attempt reaches. A rollback that fails sooner is answered as it is.
func (p *Peer) Do(c Command) Answer {
	p.t.Helper()
	began := time.Now()
	a := p.ask(c)
	if c["op"] == "rollback" && time.Since(began) >= AnswerTimeout {
		a = p.RepeatWhile(Command{"op": "status", "xid": c["xid"]}, a, RollsBack)
	}
	return a
}

func RollsBack(a Answer) bool { return a.Status == "Rollbacking" || a.Status == "RollbackRetrying" }

// RepeatWhile gives a command for as long as the last answer is a preliminary one.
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

// ask gives a command and reads its answer.
//
// Java closes a connection on which it has heard nothing for 15 seconds, as can happen on a busy machine, and so loses the answer that it
// waits for. A request of the transaction manager is then made again, as Seata's own template does.
func (p *Peer) ask(c Command) Answer {
	p.t.Helper()
	for attempt := 1; ; attempt++ {
		logged := p.log.len()
		p.Write(c)
		a := p.Read()
		lost := strings.Contains(a.Error, "RPC timeout") && strings.Contains(p.log.String()[logged:], closedAsIdle)
		if !lost || !slices.Contains(repeatable, c["op"]) || attempt == 3 {
			return a
		}
		p.t.Logf("%v: the Java client has closed its connection as idle, and asks again", c)
	}
}

// What Seata's client says.
const (
	closedAsIdle = "] read idle."
	notConnected = "No available service"
)

// AnswerTimeout is the default of the coordinator's setting answer-timeout.
const AnswerTimeout = 15 * time.Second

var repeatable = []any{"begin", "commit", "rollback", "status"}
