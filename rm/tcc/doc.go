// Package tcc makes a branch of a global transaction out of three functions:
// try reserves, confirm uses the reservation, cancel gives it back.
//
// [Register] each [Action] when the process starts, and call [Handle.Try] inside a global transaction. The
// coordinator stores the try's argument, in Java Seata's format, and passes it to confirm or cancel, which may run
// in another process.
//
// Confirm and cancel may be called more than once, and cancel also for a try that never ran or still runs. Package
// fence takes care of that for actions on an SQL database; others must handle it themselves.
package tcc
