package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

// provider is a fake external service that records the work of all calls in a ledger, once for each idempotency key.
type provider struct {
	mu     sync.Mutex
	ledger []string
	booked map[string]bool
	// broken is the name of the call that fails, and key is the idempotency key that this call was made with.
	broken, key string
	// gate, if it is set, blocks the next failing call. That call takes the channel, and receives its result from it.
	gate chan error
}

var errProviderDown = errors.New("the provider is down")

func (p *provider) call(name, key string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if name == p.broken {
		err := errProviderDown
		gate := p.gate
		p.key = key
		p.gate = nil
		if gate != nil {
			p.mu.Unlock()
			err = <-gate
			p.mu.Lock()
		}
		if err != nil {
			return err
		}
	}
	if !p.booked[name+key] {
		p.booked[name+key], p.ledger = true, append(p.ledger, name)
	}
	return nil
}

func (p *provider) with(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// These are the moments at which the provider can recover from its failure.
const (
	recoversNever     = "never"
	recoversInFlight  = "in the call that is in flight at the stop"
	recoversAfterStop = "after the call that is in flight at the stop"
	recoversAfterHand = "between the work by hand and resolve"
	recoversByRestart = "by a start of the absent service, after the work by hand"
)

// The operator follows the advice of "qiao tx show", but does the work without the idempotency key. If the service
// repeated the call, the ledger would therefore show the work twice.
func TestFollowingTheAdviceKeepsTheBooks(t *testing.T) {
	t.Parallel()
	server := startServerProcess(t, t.TempDir())
	var all sync.WaitGroup // the cases mostly wait for retries
	defer all.Wait()
	// Limit the concurrency. If all cases ran at once, a busy machine would keep their calls in flight for longer than
	// the coordinator waits.
	slots := make(chan struct{}, 8)
	for i, state := range stuckStates {
		for j, moment := range []string{recoversNever, recoversInFlight, recoversAfterStop, recoversAfterHand, recoversByRestart} {
			inFlight := moment == recoversInFlight || moment == recoversAfterStop
			if state.final && inFlight || moment == recoversByRestart && !state.restarts {
				continue
			}
			slots <- struct{}{}
			all.Go(func() {
				defer func() { <-slots }()
				t.Run(state.name+"/"+moment, func(t *testing.T) {
					r := &repair{operatorFixture: &operatorFixture{T: t, server: server}, stuckState: state, application: fmt.Sprint("shop-", i, "-", j)}
					r.p = &provider{broken: state.broken, booked: map[string]bool{}}
					r.walk(moment, inFlight)
				})
			})
		}
	}
}

func (r *repair) walk(moment string, inFlight bool) {
	r.connect()
	r.xid = r.serve(r)()
	d := r.await(func(d *operator.Details) bool { return d.Reason != "" })
	require.Contains(r.T, r.run("tx", "show", r.xid), r.shown)
	recovers := func() { r.p.with(func() { r.p.broken = "" }) }
	gate := make(chan error)
	if inFlight {
		r.p.with(func() { r.p.gate = gate })
		r.Cleanup(func() { close(gate) })
		r.await(func(*operator.Details) (held bool) {
			r.p.with(func() { held = r.p.gate == nil })
			return held
		})
	}
	if moment == recoversByRestart {
		require.NoError(r.T, r.client.Close(context.Background()))
		d = r.await(func(d *operator.Details) bool { return !d.Parts[0].Connected })
	}
	if !r.final {
		require.Nil(r.T, offered(&d, operator.Resolve), "the retries go on")
		require.Contains(r.T, d.Advice, "stop the retries")
		r.run(offerArguments(offered(&d, operator.Stop), "")...)
	}
	if inFlight {
		d = r.await(func(*operator.Details) bool { return true })
		recovers()
		gate <- map[string]error{recoversAfterStop: errProviderDown}[moment]
		require.True(r.T, d.InFlight)
		require.Nil(r.T, offered(&d, operator.Resolve))
	}
	d = r.await(func(d *operator.Details) bool { return !d.InFlight })
	if moment == recoversInFlight {
		require.Nil(r.T, offered(&d, operator.Resolve), "the work is done")
		if d.Phase != operator.Ended {
			r.run(offerArguments(offered(&d, operator.Resume), "")...)
		}
	} else {
		offer := r.workByHand(&d)
		if moment != recoversNever {
			recovers()
		}
		if moment == recoversByRestart {
			r.connect()
			r.serve(r)
		}
		r.resolveAsOffered(offer)
	}
	r.await(func(d *operator.Details) bool { return d.Phase == operator.Ended })
	r.p.with(func() { require.Equal(r.T, r.books, strings.Join(r.p.ledger, ", ")) })
}

func (r *repair) workByHand(d *operator.Details) *operator.Offer {
	offer := offered(d, operator.Resolve)
	require.NotNil(r.T, offer, "%+v", d)
	key := "by hand"
	if w := offer.Work; w == nil { // XA needs no key, because a prepared branch can be ended only once
		require.Contains(r.T, offer.Consequence, r.broken+" the prepared branch")
		key = ""
	} else {
		text := r.run("tx", "show", r.xid)
		r.p.with(func() { require.Contains(r.T, text, r.p.key+"\n") })
		require.Regexp(r.T, `input .*order-17`, text)
		if w.Statement != "" {
			result, err := r.plain.Exec(w.Statement)
			require.NoError(r.T, err)
			n, _ := result.RowsAffected()
			require.EqualValues(r.T, 1, n)
		}
	}
	r.p.with(func() { r.p.booked[r.broken+key], r.p.ledger = true, append(r.p.ledger, r.broken) })
	return offer
}

func (r *repair) resolveAsOffered(offer *operator.Offer) {
	if offer.Work != nil && offer.Work.Result != "" {
		require.JSONEq(r.T, `{"ID":""}`, offer.Work.Result)
		for result, refusal := range map[string]string{
			"": "give --result", `{"ID":`: "not JSON", `{"ID":[7]}`: "does not fit", `{"IDD":"ch_1"}`: "would be lost",
		} {
			_, err := command("tx", append(offerArguments(offer, result)[1:], "--server", r.server.address)...)
			require.ErrorContains(r.T, err, refusal, result)
		}
	}
	d := r.await(func(d *operator.Details) bool { return !d.InFlight })
	require.Equal(r.T, operator.Waiting, d.Phase, "nothing has resumed the retries")
	r.run(offerArguments(offer, `{"ID":"ch_1"}`)...)
}

func (r *repair) await(until func(*operator.Details) bool) operator.Details {
	r.Helper()
	api := operator.Client{Server: r.server.address, HTTP: &http.Client{Transport: &http.Transport{}}}
	defer api.HTTP.CloseIdleConnections()
	for deadline := time.Now().Add(serverPatience); ; time.Sleep(100 * time.Millisecond) {
		d, err := api.Transaction(r.Context(), r.xid)
		require.NoError(r.T, err)
		if !strings.Contains(d.Advice, "cannot confirm") && until(&d) { // the advice says "cannot confirm" if a stalled client has missed an inquiry
			return d
		}
		require.True(r.T, time.Now().Before(deadline), "%+v", d)
	}
}

func offered(d *operator.Details, kind operator.Kind) *operator.Offer {
	if i := slices.IndexFunc(d.Actions, func(o operator.Offer) bool { return o.Kind == kind }); i >= 0 {
		return &d.Actions[i]
	}
	return nil
}

// offerArguments returns the arguments of an offered command, with its placeholders filled in.
func offerArguments(o *operator.Offer, result string) []string {
	blanks := strings.NewReplacer("--reason '…'", "--reason=incident", "--result '…'", "--result="+result)
	return strings.Fields(blanks.Replace(o.Command) + " --wait=0s")[1:]
}
