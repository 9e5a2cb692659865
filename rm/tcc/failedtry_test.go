package tcc_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// step is the type of an action's functions, and of the function that calls the action.
type step = func(ctx context.Context, arg string) error

// shop has a coordinator, and records the phase-two calls of its actions.
type shop struct {
	*testing.T
	address string
	// cancelFails makes every cancel fail.
	cancelFails atomic.Bool

	mu     sync.Mutex
	events []string
}

func (s *shop) open() *client.Client {
	c, err := client.Open(s.Context(), client.Config{Addresses: []string{s.address}, ApplicationID: "shop"})
	require.NoError(s, err)
	s.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

func (s *shop) record(event string) step {
	return func(_ context.Context, arg string) error {
		if event == "cancel" && s.cancelFails.Load() {
			return errors.New("the provider is down")
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.events = append(s.events, event+" "+arg)
		return nil
	}
}

func (s *shop) expect(want ...string) {
	s.Helper()
	require.EventuallyWithT(s, func(t *assert.CollectT) {
		s.mu.Lock()
		defer s.mu.Unlock()
		assert.Equal(t, want, s.events)
	}, 30*time.Second, time.Millisecond)
}

func (s *shop) tccAction(c rm.Coordinator, name string, try step) step {
	h, err := tcc.Register(s.Context(), c, tcc.Action[string]{Name: name, Try: try, Confirm: s.record("confirm"), Cancel: s.record("cancel")})
	require.NoError(s, err)
	return h.Try
}

func (s *shop) compensableCall(c rm.Coordinator, name string, call step) step {
	h, err := compensation.Register(s.Context(), c, compensation.Action[string, bool]{
		Name: name, Compensate: s.record("cancel"),
		Call: func(ctx context.Context, arg string) (bool, error) { return true, call(ctx, arg) },
	})
	require.NoError(s, err)
	return func(ctx context.Context, arg string) error {
		_, err := h.Call(ctx, arg)
		return err
	}
}

type registerFunc = func(c rm.Coordinator, name string, phaseOne step) step

// forBothKinds runs test with a TCC action, and with a compensable call.
func forBothKinds(t *testing.T, test func(s *shop, register registerFunc)) {
	for name, kind := range map[string]func(*shop, rm.Coordinator, string, step) step{"try": (*shop).tccAction, "call": (*shop).compensableCall} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &shop{T: t, address: servertest.Start(t)}
			test(s, func(c rm.Coordinator, name string, phaseOne step) step { return kind(s, c, name, phaseOne) })
		})
	}
}

func succeed(context.Context, string) error { return nil }
func decline(context.Context, string) error { return errSoldOut }

func TestAFailedTryIsCancelledWhileItsFallbackCommits(t *testing.T) {
	for name, fail := range map[string]step{
		"error":   decline,
		"panic":   func(context.Context, string) error { panic("bug") },
		"timeout": func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			forBothKinds(t, func(s *shop, register registerFunc) {
				c := s.open()
				card := register(c.RM(), "card", func(ctx context.Context, _ string) error {
					require.NoError(s, action.Share(ctx, "card 7"))
					ctx, cancel := context.WithTimeout(ctx, time.Millisecond)
					defer cancel()
					return fail(ctx, "")
				})
				wallet := s.tccAction(c.RM(), "wallet", succeed)
				require.NoError(s, c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
					func() {
						defer func() { _ = recover() }()
						assert.Error(s, card(ctx, "card"))
					}()
					return wallet(ctx, "wallet")
				}))
				s.expect("confirm wallet", "cancel card 7")
			})
		})
	}
}

func TestARollbackCancelsAFailedTryOnce(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		c := s.open()
		card := register(c.RM(), "card", decline)
		err := c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error { return card(ctx, "card") })
		require.ErrorIs(s, err, errSoldOut)
		s.expect("cancel card")
	})
}

func TestAnotherProcessCancelsAFailedTryAfterItsFallback(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		c := s.open()
		card := register(c.RM(), "card", decline)
		wallet := s.tccAction(c.RM(), "wallet", succeed)
		s.cancelFails.Store(true)
		require.NoError(s, c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
			assert.Error(s, card(ctx, "card"))
			return wallet(ctx, "wallet")
		}))
		s.expect("confirm wallet")
		require.NoError(s, c.Close(s.Context()))
		s.cancelFails.Store(false)
		register(s.open().RM(), "card", decline)
		s.expect("confirm wallet", "cancel card")
	})
}

// The provider knows the payment by its argument, so a cancel of the first attempt would void the second.
func TestARepeatedTryIsNotCancelled(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		c := s.open()
		attempts := 0
		card := register(c.RM(), "card", func(context.Context, string) error {
			attempts++
			if attempts < 4 {
				return errSoldOut
			}
			return nil
		})
		require.NoError(s, c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
			assert.Error(s, card(ctx, "payment 1"))
			assert.Error(s, card(ctx, "payment 2"))
			assert.Error(s, card(ctx, "payment 2"))
			return card(ctx, "payment 2")
		}))
		if strings.HasSuffix(s.Name(), "/call") { // A compensable call has no confirm.
			s.expect("cancel payment 1")
		} else {
			s.expect("confirm payment 2", "cancel payment 1")
		}
	})
}

func TestAFailedTryCancelsTheActionsThatItCalled(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		c := s.open()
		seat := register(c.RM(), "seat", succeed)
		trip := s.tccAction(c.RM(), "trip", func(ctx context.Context, _ string) error {
			require.NoError(s, seat(ctx, "seat"))
			return errSoldOut
		})
		require.NoError(s, c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
			assert.Error(s, trip(ctx, "trip"))
			return nil
		}))
		s.expect("cancel seat", "cancel trip")
	})
}

// serve returns a function that runs handle in an HTTP handler, and ignores the handler's error.
func (s *shop) serve(handle step) step { return s.serveFailingWith(http.StatusOK, handle) }

// serveFailingWith is like serve, but the handler replies to an error with the given status.
func (s *shop) serveFailingWith(status int, handle step) step {
	server := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handle(r.Context(), "seat") != nil {
			w.WriteHeader(status)
		}
	}), qiaohttp.Config{}))
	s.Cleanup(server.Close)
	return func(ctx context.Context, _ string) error {
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
		response, err := (&qiaohttp.Transport{Base: server.Client().Transport}).RoundTrip(r)
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
}

func TestAFailedTryOfAHandlerIsCancelled(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		call := s.serve(register(s.open().RM(), "seat", decline))
		require.NoError(s, s.open().TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error { return call(ctx, "") }))
		s.expect("cancel seat")
	})
}

func TestACallThatFailsWithItsTryLetsTheFallbackCommit(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		call := s.serveFailingWith(http.StatusPaymentRequired, register(s.open().RM(), "seat", decline))
		c := s.open()
		wallet := s.tccAction(c.RM(), "wallet", succeed)
		require.NoError(s, c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
			require.NoError(s, call(ctx, ""))
			return wallet(ctx, "wallet")
		}))
		s.expect("confirm wallet", "cancel seat")
	})
}

// Each call has its own branch, and the cancel of the first could void the payment of the second.
func TestACallThatRepeatsAFailedTryRollsBack(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		var attempts atomic.Int32
		call := s.serveFailingWith(http.StatusPaymentRequired, register(s.open().RM(), "seat", func(context.Context, string) error {
			if attempts.Add(1) == 1 {
				return errSoldOut
			}
			return nil
		}))
		err := s.open().TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
			return errors.Join(call(ctx, ""), call(ctx, ""))
		})
		require.ErrorIs(s, err, tm.ErrMismatch)
		s.expect("cancel seat", "cancel seat")
	})
}

func TestAFailedTryWithABranchInAnotherServiceRollsBack(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		call := s.serve(s.tccAction(s.open().RM(), "seat", succeed))
		c := s.open()
		trip := register(c.RM(), "trip", func(ctx context.Context, _ string) error {
			require.NoError(s, call(ctx, ""))
			return errSoldOut
		})
		err := c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
			assert.Error(s, trip(ctx, "trip"))
			return nil
		})
		require.ErrorIs(s, err, tm.ErrRollbackOnly)
		assert.ElementsMatch(s, []string{"cancel seat", "cancel trip"}, s.events)
	})
}

// The initiator checks no receipts, like a Java client. It gives up on a service that hangs or has crashed, and commits.
func TestAnUnfinishedTryIsCancelled(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		c := s.open()
		tx, err := c.TM().Begin(s.Context(), tm.Options{})
		require.NoError(s, err)
		ctx := xid.NewContext(s.Context(), tx.XID())
		inflight.ScopeOf(ctx).Close() // The initiator does not see the actions, as if they ran in another process.
		require.NoError(s, s.tccAction(c.RM(), "wallet", succeed)(ctx, "wallet"))
		require.NoError(s, s.compensableCall(c.RM(), "hotel", succeed)(ctx, "hotel"))
		card := register(c.RM(), "card", func(context.Context, string) error { return tx.Commit(s.Context()) })
		require.Error(s, card(ctx, "card"), "the success comes too late")
		s.expect("confirm wallet", "cancel card")
	})
}

// losesFailures is a coordinator that cannot store the failure of a try.
type losesFailures struct{ rm.Coordinator }

func (c losesFailures) ReportBranch(context.Context, rm.Report) error { return rm.ErrUnavailable }

func (c losesFailures) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	if ext.IsCancelOnly(r.ApplicationData) {
		return 0, rm.ErrUnavailable
	}
	return c.Coordinator.RegisterBranch(ctx, r)
}

func TestAFailureThatCannotBeStoredRollsBack(t *testing.T) {
	forBothKinds(t, func(s *shop, register registerFunc) {
		c := s.open()
		card := register(losesFailures{c.RM()}, "card", decline)
		err := c.TM().Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
			assert.Error(s, card(ctx, "card"))
			return nil
		})
		require.ErrorIs(s, err, tm.ErrRollbackOnly)
		s.expect("cancel card")
	})
}

func TestAReplicaThatDoesNotKnowFailedTriesCannotConfirmOne(t *testing.T) {
	data, err := action.Encode(action.Environment{}, "card")
	require.NoError(t, err)
	_, err = action.Parse(ext.CancelOnly{Data: data}.String())
	require.ErrorContains(t, err, "no JSON object")
}
