// Package remote makes TCC participants of services that are only HTTP or gRPC
// and know no coordinator, in whatever language.
//
// Call [Register] when the process starts, and [Participants.Call] inside a global transaction. It calls the
// participant's try, and its confirm or cancel when the transaction ends. Headers name the branch and the
// operation. The participant must tolerate repeated, missing and late calls; package rm/tcc/barrier does that for
// Go.
//
// The URLs and the body of a call travel in the branch's application data, so
// that any process of the application can confirm and cancel after a crash.
package remote
