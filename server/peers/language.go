package peers

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

// This file tells Go clients from Java clients. It matters for the rollback of an AT
// branch that a Go service registered, because a Java service on the same database
// may not restore the rows exactly.
//
// A channel is one client's connection, and its capabilities are the protocol
// extensions that the client has announced. A txn.Reach says which clients may get a
// phase-two request. GoOnly allows only Qiao's Go SDK. GoFirst prefers that SDK, but
// lets a Java service try if no Go service is connected. seata-go is Apache Seata's
// own Go SDK, and counts as neither.

// waitForGoAdvice is the advice in errors about a rollback that needs a service with the Go SDK.
const waitForGoAdvice = "the rollback waits for a service that opens this database with Qiao's Go SDK: start one"

// allowedByReach reports whether reach allows this channel's kind of client to handle a branch of resource. The
// caller must hold Registry.mu.
func (c *Channel) allowedByReach(reach txn.Reach, resource string) bool {
	if reach != txn.GoFirst && reach != txn.GoOnly {
		return true
	}
	seataGo := c.unnamed // An unnamed channel belongs to seata-go, which has a different undo record format.
	return c.serves(resource) && !seataGo && (reach == txn.GoFirst || c.Capabilities().GoSDK())
}

// retryInGoService converts a Java service's failure to roll back a Go service's branch into a retryable failure. Java also
// reports rows as dirty when its driver merely reads their values differently, so only a Go service can fail the
// rollback permanently.
func retryInGoService(java *Channel, answer protocol.Message) protocol.Message {
	result, ok := answer.(*protocol.BranchRollbackResult)
	if !ok || result.Status == protocol.BranchPhaseTwoRollbacked {
		return answer
	}
	reason := "which may hold values that only Go restores exactly"
	if result.Status == protocol.BranchPhaseTwoRollbackFailedUnretryable {
		reason = "as it takes the rows for changed by others"
	}
	retry := *result
	retry.Status = protocol.BranchPhaseTwoRollbackFailedRetryable
	retry.Message = strings.TrimSpace(fmt.Sprintf("%s. %s did not apply the undo record, %s. %s", waitForGoAdvice, java.Identity().ClientID, reason, result.Message))
	return &retry
}

// ClientKindOf returns the kind of client library that an application's connected processes use, so that advice to
// operators can be worded for that library. The kind is empty if no process is connected.
func (r *Registry) ClientKindOf(application string) (kind ext.ClientKind) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	first := true
	for c := range r.channels {
		if c.Identity().ApplicationID != application {
			continue
		}
		if first {
			kind = c.clientKind()
			first = false
		} else {
			kind = kind.With(c.clientKind())
		}
	}
	return kind
}

// clientKind returns the channel's kind of client library. It is empty for seata-go. The caller must hold Registry.mu.
func (c *Channel) clientKind() ext.ClientKind {
	can := c.Capabilities()
	switch {
	case can.Has(ext.SeataUndo): // Java with Qiao's Spring Boot starter
		return ext.ClientStarter
	case can.GoSDK() || c.Identity().Qiao:
		return ext.ClientGo
	case c.unnamed:
		return ""
	}
	return ext.ClientSeata
}
