// Package machine defines the types in a saga's log, and decides the next step of a state machine. Package saga runs
// the sagas, and returns three of these types in its results:
//
//   - [Status] is the outcome of a saga, of its compensation or of one state.
//   - [Failure] is the error that ended a saga or a state.
//   - [Row] is the logged run of one state.
//
// For example, this code checks the result of saga.Engine.Start:
//
//	if s.Status != machine.Succeeded && s.Compensation == machine.Succeeded {
//		fmt.Println("the saga failed, and was undone")
//	}
//
// If you implement your own sagalog.Store, it writes a [Batch] and returns a [Log].
//
// # Design notes
//
// An [Execution] does no I/O. It takes the time and the result of a call, and returns a [Step]. The caller must make
// the Step's Batch durable before it makes the Step's Calls, so that the log has every call that may have happened. The
// statuses follow org.apache.seata.saga.engine (StatusDecisionStrategy, ServiceTaskHandlerInterceptor, TaskStateRouter,
// CompensationHolder).
//
// To read the code, start with the types in log.go, and continue with execution.go and task.go. A "run" is one
// execution of one state, and is recorded in a Row. A "fault" is a mistake in the machine's definition, as opposed to
// the error of a service.
package machine
