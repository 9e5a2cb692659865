package peers

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
)

const waitsForGo = "the rollback waits for a service that opens this database with Qiao's Go SDK: start one"

// usesGoSDK reports whether the channel is of the same kind as the Go service that has the client id. An older node does
// not say what its clients are, so those of the same application are taken to be alike.
func (c *Channel) usesGoSDK(goClientID string) bool {
	can := c.Capabilities()
	unknown := c.node != "" && !can.Has(ext.Listed)
	return can.GoSDK() || unknown && c.Identity().ApplicationID == ApplicationOf(goClientID)
}

// within reports whether the kind of client may get a request for a branch of clientID. The caller holds the lock.
func (c *Channel) within(reach txn.Reach, resource, clientID string) bool {
	if reach != txn.GoFirst && reach != txn.GoOnly {
		return true
	}
	seataGo := c.unnamed // it has another format of undo records
	return c.serves(resource) && !seataGo && (reach == txn.GoFirst || c.usesGoSDK(clientID))
}

// leaveToGo makes the failure of a Java service at a Go service's record one that is retried. Java also takes rows for
// dirty that its driver merely reads differently, so only a Go service's verdict is final.
func leaveToGo(java *Channel, answer protocol.Message) protocol.Message {
	result, ok := answer.(*protocol.BranchRollbackResult)
	if !ok || result.Status == protocol.BranchPhaseTwoRollbacked {
		return answer
	}
	why := "which may hold values that only Go restores exactly"
	if result.Status == protocol.BranchPhaseTwoRollbackFailedUnretryable {
		why = "as it takes the rows for changed by others"
	}
	retry := *result
	retry.Status = protocol.BranchPhaseTwoRollbackFailedRetryable
	retry.Message = strings.TrimSpace(fmt.Sprintf("%s. %s did not apply the undo record, %s. %s", waitsForGo, java.Identity().ClientID, why, result.Message))
	return &retry
}

// ClientKindOf returns the kind of client that the connected processes of an application use, so that advice can be
// given in its terms. The kind is empty if none is connected.
func (r *Registry) ClientKindOf(application string) (kind ext.ClientKind) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	first := true
	for c := range r.channels {
		switch {
		case c.Identity().ApplicationID != application:
		case first:
			kind, first = c.clientKind(), false
		default:
			kind = kind.With(c.clientKind())
		}
	}
	return kind
}

// clientKind is empty for seata-go, and for a client of an older node. The caller holds the lock.
func (c *Channel) clientKind() ext.ClientKind {
	switch can := c.Capabilities(); {
	case can.Has(ext.SeataUndo):
		return ext.ClientStarter
	case can.GoSDK() || c.Identity().Qiao:
		return ext.ClientGo
	case c.unnamed || c.node != "" && !can.Has(ext.Listed):
		return ""
	}
	return ext.ClientSeata
}
