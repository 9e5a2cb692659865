// Package remote uses a plain HTTP or gRPC service as a TCC (try, confirm, cancel) participant. The service may be
// written in any language, and needs no connection to the coordinator, because the caller makes all three calls.
//
// Call [Register] when the process starts. Inside a global transaction, pass the service's three URLs, as a [Call], to
// [Participants.Call]. It calls the try at once. When the transaction ends, the package calls the confirm or the
// cancel. The example of Participants.Call shows a try.
//
// Headers tell the service which branch (its part of the transaction) and which operation a call is for. The service
// must tolerate repeated, missing and late calls. In Go, package rm/tcc/barrier does that.
//
// The coordinator stores the URLs and the body with the branch. So after a crash, any process of the calling
// application can confirm or cancel.
package remote
