// Package protocol defines the statuses, error codes and messages that services and the coordinator exchange. They are
// plain values, with the same numbers as in Apache Seata 2.5.0.
//
// The SDK builds and sends the messages, so applications need only a few names:
//
//   - [GlobalStatus] is the state of a global transaction, such as [StatusCommitted].
//   - [ErrLockConflict], [ErrDeadlock] and [ErrUnavailable] are the errors to match with errors.Is.
//   - [BranchType] and [BranchStatus] are for writing your own resource manager (see package rm).
//
// For example, this code waits for the end of a transaction, and checks its outcome:
//
//	status, err := c.TM().Wait(ctx, id)
//	if err == nil && status == protocol.StatusCommitted {
//		fmt.Println("the order is complete")
//	}
//
// A request that failed with [ErrUnavailable] may still have been carried out. Check the field SafeToRetry of
// [Unavailable] before you repeat it.
//
// A resource ID may contain a database password, so pass it through [HideCredentials] before you log it.
package protocol
