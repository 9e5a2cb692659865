// Package protocol defines the messages, statuses and error codes of Seata's protocol as plain values, with the numbers
// of Apache Seata 2.5.0.
//
// Programs mostly need [GlobalStatus], the state of a global transaction, and the errors [ErrLockConflict],
// [ErrDeadlock] and [ErrUnavailable], for errors.Is. A resource manager of your own also uses [BranchType] and
// [BranchStatus]. The SDK builds and sends the messages.
//
// A request that failed with [ErrUnavailable] may still have been carried out: check SafeToRetry of [Unavailable]. A
// resource id may contain a password, so pass it through [HideCredentials] before you log it.
package protocol
