package carry

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file decides whether a call that has succeeded without a receipt counts.
//
// Such a reply may come from a Java service, which has joined the transaction. But it
// may also be a proxy's maintenance page, or come from a handler that lacks the
// middleware. The call's work is then missing, or would survive a rollback. The reply
// does not show which case applies, so the caller asks the coordinator for evidence.

// ErrNoReceipt is the error of a call that has succeeded without a receipt, and without other evidence that it took part
// in the transaction. The transaction's function or handler fails too, even if it ignores that error.
var ErrNoReceipt = errors.New("the reply has no receipt, so the service may have worked outside of the transaction")

// evidence is the least that the coordinator must confirm for a success without a receipt to count.
type evidence uint8

const (
	// needsNothing means that the call counts without a question to the coordinator.
	needsNothing evidence = iota
	// needsClient is met if the coordinator has a client that gives no receipts, such as Seata's, or if the
	// transaction has a branch that no receipt can list.
	needsClient
	// needsBranch is met only if a branch has registered during the call, and no other receipt can list it. So a route
	// may be served by Go and Java replicas side by side.
	needsBranch
)

// neededEvidence returns the evidence for a call with the given history of its route. joins is false for a call from a
// TCC try or a saga step. Its caller undoes the work, so the called service may well be a third party.
func neededEvidence(history routeHistory, readOnly, joins bool) evidence {
	switch {
	case joins && history == hasWritten:
		return needsBranch
	case readOnly:
		return needsNothing
	case joins || history != unknownRoute:
		return needsClient
	}
	return needsNothing
}

// checkParticipation returns an error that wraps ErrNoReceipt unless the coordinator confirms the needed evidence for call.
func checkParticipation(ctx context.Context, call ext.Call, needed evidence) error {
	if needed == needsNothing {
		return nil
	}
	// A stream may have ended just before its context.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeTimeout)
	defer cancel()

	var confirmed bool
	var err error
	query := ext.ReceiptQuery{Period: call.Period, Path: call.Path}
	if needed == needsClient {
		confirmed, err = hasClientWithoutReceipts(ctx, call.XID)
		query.Period = 0 // A participant of the HTTP API is no client, and enlists only once for a call that is repeated.
	}
	if !confirmed && err == nil {
		confirmed, err = ask(ctx, call.XID, query)
	}
	switch {
	case confirmed:
		return nil
	case errors.Is(err, errors.ErrUnsupported): // The coordinator is Seata's, whose users call Seata's clients.
		return nil
	case errors.Is(err, claim.ErrDecided): // The call cannot change the transaction's outcome.
		return nil
	case err != nil && !errors.Is(err, claim.ErrNoClient): // Do not wrap err, whose sentinels would invite a retry.
		return fmt.Errorf("%w; the coordinator could not be asked whether a Java service has served the call: %v", ErrNoReceipt, err)
	case needed == needsBranch:
		return fmt.Errorf("%w; this route has given receipts before, so look for a proxy's fallback page, a cache, or a replica without Qiao's middleware", ErrNoReceipt)
	}
	return fmt.Errorf("%w; give the called service or its mock Qiao's middleware, or look for a proxy's fallback page; "+
		"call a third party, or a method that only reads, with the context of tm.Suspend", ErrNoReceipt)
}

// mayHaveBranch returns false if the coordinator confirms that a call without a receipt has registered no branch.
func mayHaveBranch(ctx context.Context, call ext.Call) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeTimeout)
	defer cancel()
	found, err := ask(ctx, call.XID, ext.ReceiptQuery{Path: call.Path}) // of any period, as for needsClient
	return found || err != nil
}

// ask sends q to the coordinator of transaction x.
func ask(ctx context.Context, x string, q ext.ReceiptQuery) (bool, error) {
	c := q.Claim()
	return claim.FirstAs(ctx, claim.Request{XID: x, Service: ext.ReceiptQueryService, ID: c.RequestKey}, c.Delivery)
}

const (
	// trustAnswer is how long the answer that a coordinator has a client without receipts is used without asking again.
	// So calls to Java services cost no additional round trip.
	trustAnswer = time.Minute
	// rememberAnswer is how long that answer outweighs a later one. A coordinator that has just restarted knows nothing
	// of its clients until they have connected again.
	rememberAnswer = 10 * time.Minute
)

// confirmedAt maps a coordinator's address to the time.Time at which it last had a client without receipts.
var confirmedAt sync.Map

// hasClientWithoutReceipts reports whether the coordinator of transaction x may have a client that gives no receipts. A
// process that is connected to no coordinator cannot tell, and must assume so.
func hasClientWithoutReceipts(ctx context.Context, x string) (bool, error) {
	address, _, _ := xid.Parse(x)
	entry, _ := confirmedAt.Load(address)
	last, _ := entry.(time.Time)
	if time.Since(last) < trustAnswer {
		return true, nil
	}
	yes, err := ask(ctx, x, ext.ReceiptQuery{AnyClient: true})
	if yes {
		confirmedAt.Store(address, time.Now())
	}
	if yes || errors.Is(err, claim.ErrNoClient) || time.Since(last) < rememberAnswer {
		return true, nil
	}
	return false, err
}
