// Package action has what TCC actions (rm/tcc) and compensable calls (rm/compensation) share.
//
// In their functions, [BranchFrom] returns the current branch, [Share] passes a result of phase one to phase two,
// and [Unretryable] stops the retries that [Retry] configures. The rest is for implementing such resources: it
// encodes a branch's argument as Java Seata's action context, and calls the functions of phase two.
package action
