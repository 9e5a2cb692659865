// Package compensation adds a compensable call to a global transaction: a call that takes effect at once, together with
// a function that undoes it. An example is booking a flight, and cancelling the booking. Seata calls this its saga
// annotation mode (@CompensationBusinessAction).
//
// Put both functions into an [Action], and [Register] it when the process starts. Then run it with [Handle.Call] inside
// a global transaction. The example of Register runs a commit and a rollback.
//
// Unlike a TCC try, the call is final when it returns. Others see its effects, and nothing more happens when the
// transaction commits. A rollback calls the compensation. So does a commit, if the call has failed.
//
// The compensation may be called more than once. It may also be called for a call that never ran, or is still running.
// For calls on a SQL database, GuardCall of package rm/tcc/fence handles these cases. Other calls must handle them
// themselves, and Qiao's data sources refuse their writes.
package compensation
