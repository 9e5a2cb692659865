// Package machine has the types of a saga's log, and decides what a state machine does next.
//
// Applications meet [Status], [Failure] and [Row] in the results of package saga. A store of your own writes a [Batch]
// and returns a [Log].
//
// An [Execution] is pure: it takes the time and the result of a call, and returns a [Step]. The caller must make the
// Step's Batch durable before it makes the Calls, so that the log has every call that may have happened. The statuses
// follow org.apache.seata.saga.engine (StatusDecisionStrategy, ServiceTaskHandlerInterceptor, TaskStateRouter,
// CompensationHolder).
package machine
