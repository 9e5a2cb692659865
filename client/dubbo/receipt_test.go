package dubbo_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/server"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Runner is a service that runs a function.
type Runner struct{ fn carrytest.Func }

func (r *Runner) Run(ctx context.Context, word string) (string, error) { return word, r.fn(ctx) }

func (r remote) run(ctx context.Context) error { return r.call(ctx, new(string), "Run", "word") }

func TestReceipts(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		carrytest.Run(t, func(fn carrytest.Func) carrytest.Func { return p.dial(t, p.serve(t, &Runner{fn}, nil)).run })
	})
}

func TestHiddenErrors(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		carrytest.HiddenErrors(t, func(fn carrytest.Func) carrytest.Func { return p.dial(t, p.serve(t, &Runner{fn}, nil)).run })
	})
}

func TestInjectedFaults(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		carrytest.Faults(t, func(fn carrytest.Func) carrytest.Func { return p.dial(t, p.serve(t, &Runner{fn}, nil)).run })
	})
}

func TestReceiptsOfStackedFilters(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		carrytest.Run(t, func(fn carrytest.Func) carrytest.Func {
			address := p.serve(t, &Runner{fn}, nil, server.WithFilter(dubbo.ProviderFilters+","+dubbo.ProviderFilter))
			return p.dial(t, address, client.WithFilter(dubbo.ConsumerFilter+","+dubbo.ConsumerFilter)).run
		})
	})
}

func TestAProviderWithoutReceipts(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		ctx, tx := carrytest.Begin(t, true)
		r := p.dial(t, p.serve(t, &Runner{tx.Write}, nil, server.WithFilter(constant.DefaultServiceFilters)))
		require.NoError(t, r.run(ctx))
		require.ErrorIs(t, r.run(carry.RequireReceipt(ctx)), carry.ErrNoReceipt)
		require.Len(t, carrytest.UnverifiedCalls(t, r.run), 1)
	})
}

// Where no Java service could have served a call, a provider without Qiao's filter has worked outside of the transaction.
func TestAProviderThatTakesNoPartIsRefused(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		s := newShop(t, p)
		plain := p.dial(t, p.serve(t, &Runner{func(context.Context) error { return nil }}, nil, server.WithFilter(constant.DefaultServiceFilters)))
		require.ErrorIs(t, s.q.Run(t.Context(), "order", plain.run), carry.ErrNoReceipt)
	})
	t.Run("stream", func(t *testing.T) {
		p := transports()[1]
		echo := &Talker{func(_ context.Context, w string) (string, error) { return w, nil }}
		conn := dialTalker(t, p.serve(t, echo, talkerInfo(p.iface(t)), server.WithFilter(constant.DefaultServiceFilters)))
		require.ErrorIs(t, newShop(t, p).q.Run(t.Context(), "order", func(ctx context.Context) error {
			s := open(ctx, t, conn)
			_, err := say(s, "a")
			_ = s.CloseRequest()
			_ = s.CloseResponse()
			return err
		}), carry.ErrNoReceipt)
	})
}

func TestFailoverLeavesAnOrphan(t *testing.T) {
	ctx, tx := carrytest.Begin(t, true)
	p := transports()[0]
	var repeated atomic.Bool
	withConfig(t, dubbo.Config{AllowRetries: true}, func() {
		require.NoError(t, p.dial(t, p.serve(t, &Runner{func(ctx context.Context) error {
			if repeated.Swap(true) {
				return tx.Write(ctx)
			}
			return errors.Join(tx.Write(ctx), errStop)
		}}, nil)).run(ctx))
	})
	require.Equal(t, "orphan known", tx.Branches())
}

// A service that does not know Qiao-Call forwards it, even when it has suspended the transaction.
func TestAForwardedCallIsIgnored(t *testing.T) {
	onEachTransport(t, func(t *testing.T, p transport) {
		_, tx := carrytest.Begin(t, true)
		r := p.dial(t, p.serve(t, &Runner{tx.Write}, nil), client.WithFilter("-"+dubbo.ConsumerFilter))
		const call = theXID + ";path=1.;checked=1;to=middle%2Frun"
		for _, attachments := range []map[string]any{{carry.KeyCall: call}, {carry.KeyCall: call, xid.Key: theXID}} {
			require.NoError(t, r.run(context.WithValue(t.Context(), constant.AttachmentKey, attachments)))
		}
		require.Equal(t, "unverified unverified", tx.Branches())
	})
}
