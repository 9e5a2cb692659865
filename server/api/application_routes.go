package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// applicationRoutes returns the endpoints through which applications run transactions.
func applicationRoutes() []route {
	return []route{
		{
			method: http.MethodPost, path: "transactions", summary: "Begin a transaction; a repeat returns the same one, as it is now",
			requiredRole: roleApplication, needsIdempotencyKey: true, body: operator.NewTransaction{}, result: operator.Progress{}, handler: (*Server).begin,
		},
		{
			method: http.MethodPost, path: "transactions/{xid}/branches", summary: "Enlist a branch before its try; 409 if the transaction is decided",
			requiredRole: roleApplication, needsIdempotencyKey: true, body: operator.NewBranch{}, result: operator.Enlisted{}, handler: (*Server).enlist,
		},
		{
			method: http.MethodPost, path: "transactions/{xid}/commit", summary: "Commit; 409 if the decision is to roll back",
			requiredRole: roleApplication, body: operator.CommitRequest{}, optionalBody: true, result: operator.Progress{}, handler: (*Server).commit,
		},
		{
			method: http.MethodPost, path: "transactions/{xid}/rollback", summary: "Roll back; 409 if the decision is to commit",
			requiredRole: roleApplication, body: operator.RollbackRequest{}, optionalBody: true, result: operator.Progress{}, handler: (*Server).rollback,
		},
		{
			method: http.MethodGet, path: "transactions/{xid}/outcome", summary: "The decision, and whether all branches have carried it out",
			requiredRole: roleApplication, result: operator.Progress{}, handler: (*Server).awaitOutcome,
			parameters: []parameter{{"wait", durationParam, "how long to wait until the transaction is done; more than 25s counts as 25s"}},
		},
	}
}

const (
	maxTransactionName   = 128
	defaultTimeoutMillis = 60_000
	maxOutcomeWait       = 25 * time.Second
)

// begin starts a global transaction. A repeated request with the same idempotency key returns the existing transaction.
// A digest of the body is stored with the key, to detect a key that is reused for a different request.
func (s *Server) begin(ctx context.Context, q *request) (any, error) {
	body := q.body.(*operator.NewTransaction)
	switch {
	case body.Name == "" || len(body.Name) > maxTransactionName || strings.ContainsFunc(body.Name, unicode.IsControl):
		return nil, badRequest(fmt.Sprintf("use 1 to %d bytes without control characters", maxTransactionName), "name is missing or invalid")
	case txn.IsSaga(&storage.State{Global: storage.Global{Name: body.Name}}):
		return nil, badRequest("choose another name", "names that begin with $Saga_ are reserved")
	case len(body.BusinessKey) > protocol.MaxBusinessKey:
		return nil, badRequest(fmt.Sprintf("use at most %d bytes", protocol.MaxBusinessKey), "businessKey is too long")
	case body.TimeoutMillis < 0 || body.TimeoutMillis > math.MaxInt32:
		return nil, badRequest(fmt.Sprintf("use 1 to %d", math.MaxInt32), "timeoutMillis is out of range")
	}

	timeout := cmp.Or(body.TimeoutMillis, defaultTimeoutMillis)
	digest := sha256.Sum256(fmt.Appendf(nil, "%d\n%s\n%s", timeout, body.Name, body.BusinessKey))
	// The claim is the record that the coordinator stores under the idempotency key,
	// atomically with the begin.
	claim := storage.Claim{
		Key: q.keyHash, Digest: [8]byte(digest[:]), ExpiresAt: time.Now().Add(s.cfg.Applications.KeyRetention).UnixMilli() + timeout,
	}
	m, head, err := s.submit(ctx, q, &protocol.GlobalBegin{Name: body.Name, TimeoutMillis: int32(timeout)},
		ext.Begin{Idempotency: claim.String(), BusinessKey: body.BusinessKey}.Head())
	if err != nil {
		return nil, err
	}

	q.xid = m.(*protocol.GlobalBeginResult).XID
	// If the key was already in use, the response has the claim of the earlier
	// request, and q.xid is the earlier transaction.
	earlier, repeated := storage.ParseClaim(ext.ParseBegin(head).Idempotency)
	if !repeated {
		return progressOf(q.xid, protocol.StatusBegin)
	}
	if earlier.Digest != claim.Digest {
		return nil, apiError(operator.CodeRefused, "repeat that request unchanged, or use a new key",
			"the idempotency key has begun "+q.xid+" with a different request")
	}
	return s.progress(ctx, q)
}

// enlist registers a branch whose phase two the coordinator will deliver by calling the branch's URLs.
func (s *Server) enlist(ctx context.Context, q *request) (any, error) {
	branch := q.body.(*operator.NewBranch)
	if !isValidName(branch.Action) {
		return nil, badRequest(nameRule, "action is missing or invalid")
	}
	registration, err := s.cfg.Applications.Callbacks.Registration(q.xid, branch)
	if err != nil {
		return nil, badRequest("correct the branch; the server's setting http.allow lists the URLs that it may have", err.Error())
	}
	mark, receipt := markFor(q, branch.Call)
	m, _, err := s.submit(ctx, q, registration, ext.Register{RequestKey: hex.EncodeToString(q.keyHash[:]) + mark}.Head())
	if err != nil {
		return nil, err
	}
	return operator.Enlisted{XID: q.xid, Branch: m.(*protocol.BranchRegisterResult).BranchID, Receipt: receipt}, nil
}

func (s *Server) commit(ctx context.Context, q *request) (any, error) {
	var check ext.Commit
	if receipts := q.body.(*operator.CommitRequest).Receipts; receipts != nil {
		combined, err := combineReceipts(q.xid, receipts)
		if err != nil {
			return nil, err
		}
		check = ext.Commit{Receipt: &combined, Checked: true}
	}
	return s.decide(ctx, q, operator.DecisionCommit, &protocol.GlobalCommit{Global: protocol.Global{XID: q.xid}}, check.Head())
}

func (s *Server) rollback(ctx context.Context, q *request) (any, error) {
	cause := protocol.Truncate(q.body.(*operator.RollbackRequest).Cause, protocol.MaxCause)
	return s.decide(ctx, q, operator.DecisionRollback, &protocol.GlobalRollback{Global: protocol.Global{XID: q.xid}},
		ext.Rollback{Cause: cause}.Head())
}

// decide submits a commit or rollback request. It returns an error if the transaction's actual decision differs from
// want, because many callers check only the HTTP status code.
func (s *Server) decide(ctx context.Context, q *request, want operator.Decision, m protocol.Message, head map[string]string) (any, error) {
	_, head, err := s.submit(ctx, q, m, head)
	if err != nil {
		return nil, err
	}
	outcome, _ := ext.ParseOutcome(head)
	p, err := progressOf(q.xid, outcome.Status)
	if err != nil {
		return p, err
	}
	if p.Decision != want {
		message := fmt.Sprintf("the decision on %s is %s: it is %s", q.xid, p.Decision, p.Status)
		if mismatch := ext.ParseVerdict(head).Mismatch; mismatch != "" {
			message += ", because " + mismatch
		}
		return p, apiError(operator.CodeConflict, "the decision is final", message)
	}
	return p, nil
}

// awaitOutcome returns the transaction's progress once it has finished, or when the requested waiting time is over. It
// polls, because the transaction may be finished by any node.
func (s *Server) awaitOutcome(ctx context.Context, q *request) (any, error) {
	deadline := time.Now().Add(min(q.duration("wait"), maxOutcomeWait))
	for attempt := 0; ; attempt++ {
		p, err := s.progress(ctx, q)
		if err != nil {
			return p, err
		}
		remaining := time.Until(deadline)
		if p.Done || remaining <= 0 {
			return p, nil
		}
		if s.cfg.Ready() != nil { // this server is not ready, so it must not keep the caller waiting
			return p, nil
		}
		delay := backoff.Delay(attempt, 10*time.Millisecond, 500*time.Millisecond)
		if sleep.For(ctx, min(remaining, delay)) != nil {
			return p, nil
		}
	}
}

// progress asks the coordinator for the current status of the request's transaction.
func (s *Server) progress(ctx context.Context, q *request) (operator.Progress, error) {
	m, _, err := s.submit(ctx, q, &protocol.GlobalStatusRequest{Global: protocol.Global{XID: q.xid}}, nil)
	if err != nil {
		return operator.Progress{}, err
	}
	return progressOf(q.xid, m.(*protocol.GlobalStatusResult).Status)
}

// progressOf reduces one of Seata's global statuses to a decision and a flag that says whether phase two is complete.
func progressOf(x string, status protocol.GlobalStatus) (operator.Progress, error) {
	p := operator.Progress{XID: x, Status: status.String()}
	switch status {
	case protocol.StatusBegin:
		p.Decision = operator.DecisionNone
	case protocol.StatusCommitted:
		p.Decision = operator.DecisionCommit
		p.Done = true
	case protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked:
		p.Decision = operator.DecisionRollback
		p.Done = true
	case protocol.StatusCommitting, protocol.StatusAsyncCommitting, protocol.StatusCommitRetrying,
		protocol.StatusCommitFailed, protocol.StatusCommitRetryTimeout, protocol.StatusStopCommitOrCommitRetry:
		p.Decision = operator.DecisionCommit
	case protocol.StatusRollbacking, protocol.StatusRollbackRetrying, protocol.StatusRollbackFailed,
		protocol.StatusTimeoutRollbacking, protocol.StatusTimeoutRollbackRetrying, protocol.StatusTimeoutRollbackFailed,
		protocol.StatusRollbackRetryTimeout, protocol.StatusStopRollbackOrRollbackRetry:
		p.Decision = operator.DecisionRollback
	case protocol.StatusFinished:
		return p, notFound("it may have committed or rolled back: look at its participants' data, or at qiao tx show",
			"the transaction "+x+" ended longer ago than the setting retention, or was never begun here")
	default:
		return p, apiError(operator.CodeUnavailable, repeatUnchanged, "the status of "+x+" is "+p.Status)
	}
	return p, nil
}
