// Package action holds the parts that TCC actions (package rm/tcc) and compensable calls (package rm/compensation) have
// in common. Both run in two phases. Phase one is the try or the call. Phase two, after the coordinator's decision, is
// the confirm, the cancel or the compensation.
//
// Inside the functions of an action, you can use these names:
//
//   - [BranchFrom] returns the current branch, which identifies this use of the action in its global transaction.
//   - [Share] passes a result of phase one to phase two.
//   - [Unretryable] marks an error of phase two as permanent. That stops the retries that [Retry] configures, and the
//     coordinator's retries too.
//
// For example, a call shares a booking's number with its compensation, before it makes the booking final:
//
//	trip.Booking = number
//	if err := action.Share(ctx, trip); err != nil {
//		return "", err
//	}
//
// The other functions are for implementing new kinds of action. They encode a branch's argument in the format of
// Seata's Java client (the action context), and call the functions of phase two.
package action
