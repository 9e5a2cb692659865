// Package advice suggests the actions that an operator can take on a transaction. It turns the facts from server/txn
// and server/coordinator into explanations, shell commands and SQL, which appear in the API, the console and the log.
//
// Start reading at [Advise], which lists the possible actions. manual.go decides when it is safe to advise a manual
// repair. [Check] validates an action that an operator has requested, and remedies.go builds the errors for actions
// that fail.
package advice
