// Package compensation makes a branch of a global transaction out of a business
// call and the function that takes it back: Seata's saga annotation mode
// (@CompensationBusinessAction).
//
// [Register] each [Action] when the process starts, and run it with [Handle.Call] inside a global transaction.
//
// The call is final when it returns: others see what it did, and when the transaction commits nothing follows. Only a
// rollback calls the compensation, which may come more than once, and also for a call that never ran or still runs.
// Package rm/tcc/fence takes care of that for calls on an SQL database (fence.GuardCall); others must handle it
// themselves.
package compensation
