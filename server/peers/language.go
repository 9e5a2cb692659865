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
