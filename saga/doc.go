// Package saga runs sagas: sequences of service calls, each with a compensation that undoes it.
//
// [Open] an [Engine] on a log from [github.com/qiao-tx/qiao/saga/sagalog]. Write a saga as a Go function, with [Code]
// and [Step], or as a state machine in Seata's JSON language, for [Engine.Define]. When the engine has all its sagas
// and services, call [Engine.Recover].
//
// A saga needs no coordinator. With one, it is a global transaction: its id is the XID, each step is a branch, and the
// coordinator retries or rolls back a saga that does not end.
//
// # Caveats
//
// A step is logged before its service is called, and its result before anything else happens. After a crash, even
// during a compensation, the engine repeats the calls whose results are not in the log. Services must therefore be
// idempotent: [FromContext] returns the key that all repetitions of a call share. A compensation may arrive before the
// call that it undoes, or without it.
//
// Unfinished sagas outlive a deploy. Test new code against them with [Engine.Replay].
package saga
