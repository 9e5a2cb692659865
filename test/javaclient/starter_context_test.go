//go:build linux

package javaclient

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

const safeDefaults = "qiao.safe-defaults=true"

func nested(action string, steps ...shopStep) shopStep { return shopStep{Action: action, Steps: steps} }

// gate is an address at which a shop's request waits until the test opens it.
type gate struct {
	visit   shopStep
	reached chan struct{}
	open    func()
}

func newGate(t *testing.T) gate {
	reached, opened := make(chan struct{}), make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		close(reached)
		<-opened
	}))
	g := gate{shopStep{Action: "visit", Address: server.Listener.Addr().String()}, reached, sync.OnceFunc(func() { close(opened) })}
	t.Cleanup(server.Close)
	t.Cleanup(g.open)
	return g
}

// TestSpringKeepsTheTransaction tests the features of Spring that move work to other threads or local transactions.
func TestSpringKeepsTheTransaction(t *testing.T) {
	for _, s := range []stack{boot40, boot35, boot27} {
		s.breaker, s.dynamic, s.actuator = true, false, false
		t.Run(s.String(), func(t *testing.T) {
			if !s.hasBoot4() {
				leaveToMakeStarter(t)
			}
			m := openMarket(t, s)
			breakers := []string{"spring.cloud.openfeign.circuitbreaker.enabled=true", "feign.circuitbreaker.enabled=true"}
			plain, safe := m.startShop(t, breakers...), m.startShop(t, append(breakers, safeDefaults)...)
			for _, caller := range []string{"feign", "breaker", "webClient", "chainedWebClient"} {
				t.Run(caller, func(t *testing.T) { testReceipts(t, safe, plain, caller, plain.address) })
			}
			t.Run("startup line", func(t *testing.T) {
				assert.Contains(t, safe.logLines(startUpLine)[0], "Feign, RestTemplate")
				assert.Contains(t, safe.logLines(startUpLine)[0], "WebClient")
				assert.NotRegexp(t, "Feign|WebClient", plain.logLines(startUpLine)[0])
				assert.Len(t, plain.logLines("Feign's calls leave their transaction"), 1)
			})
			t.Run("reports", func(t *testing.T) { testLostContextIsReported(t, plain, safe) })
			t.Run("outer local transaction", func(t *testing.T) { testOuterTransaction(t, plain, safe) })
			t.Run("tasks", func(t *testing.T) { testTasks(t, safe, plain) })
			t.Run("paused", safe.testPausedInitiator)
			t.Run("killed", safe.testKilledInitiator)
		})
	}
}

func testLostContextIsReported(t *testing.T, plain, callee *shop) {
	assert.Empty(t, plain.logLines("Hazard outside-transaction"), "its rollbacks have written without an XID")
	for caller, cause := range map[string]string{"feign": "the circuit breaker OtherShop", "breaker": "the circuit breaker direct", "webClient": "WebClient has called"} {
		assert.Empty(t, plain.order(t, call(caller, callee.address, take)).Exception)
		callee.expectTaken(t, 1)
		awaitHazard(t, plain.operator, ext.HazardOutsideTransaction, cause)
	}
	assert.Empty(t, plain.order(t, nested("lose the context", take)).Exception)
	plain.expectTaken(t, 1)
	awaitHazard(t, plain.operator, ext.HazardOutsideTransaction, "has no XID, but global transactions change the table stock")
}

func testOuterTransaction(t *testing.T, plain, safe *shop) {
	inverted := nested("local", nested("global", take))
	require.NoError(t, plain.join(t.Context(), inverted))
	plain.expectTaken(t, 1)
	awaitHazard(t, plain.operator, ext.HazardOutsideTransaction, "begins inside of the local transaction")

	require.Error(t, safe.join(t.Context(), inverted))
	assert.NotEmpty(t, safe.logLines("Move @GlobalTransactional to the outer method"))
	require.NoError(t, safe.join(t.Context(), nested("global", nested("local", take))))
	safe.expectTaken(t, 1)
}

// testTasks checks Qiao.runAsync in an initiator and in a called service. Nothing but the starter waits for the tasks.
func testTasks(t *testing.T, initiator, callee *shop) {
	for name, s := range map[string]*shop{"initiator": initiator, "callee": callee} {
		start := func(steps ...shopStep) shopStep {
			if s == callee {
				return call("restTemplate", callee.address, nested("start", steps...))
			}
			return nested("start", steps...)
		}
		t.Run(name, func(t *testing.T) {
			g := newGate(t)
			done := make(chan shopOrder, 1)
			go func() { done <- initiator.order(t, start(g.visit, take)) }()
			<-g.reached
			g.open()
			assert.Empty(t, (<-done).Exception)
			s.expectTaken(t, 1)

			assert.Regexp(t, "^"+commitRefused+".*IllegalStateException", initiator.order(t, start(take, decline)).Exception)
			s.expectTaken(t, 0)
		})
	}
}

// startOrder begins an order that takes an item, waits at a gate, and then runs further steps.
func (s *shop) startOrder(t *testing.T, steps ...shopStep) (g gate, done <-chan []byte) {
	g = newGate(t)
	replies := make(chan []byte, 1)
	go func() {
		reply, _ := s.post(t.Context(), "/order?id=1&oldAnnotation=false", append([]shopStep{take, g.visit}, steps...)) // a killed shop has none
		replies <- reply
	}()
	<-g.reached
	return g, replies
}

// awaitAbandoned waits until the coordinator has begun to roll back every open transaction for lack of keep-alives.
func (s *shop) awaitAbandoned(t *testing.T, want int) {
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		open, err := s.operator.Transactions(t.Context(), operator.Filter{})
		require.NoError(c, err)
		require.Len(c, open.Items, want)
		for _, tx := range open.Items {
			require.Contains(c, tx.Cause, "its initiator is gone")
		}
	}, shopPatience/2, tick) // the transactions' own timeout is a minute
}

func (s *shop) testPausedInitiator(t *testing.T) {
	for name, steps := range map[string][]shopStep{"commit": nil, "write": {take}} {
		t.Run(name, func(t *testing.T) {
			g, done := s.startOrder(t, steps...)
			require.NoError(t, s.process.Signal(syscall.SIGSTOP))
			defer s.process.Signal(syscall.SIGCONT)
			s.awaitAbandoned(t, 1)
			require.NoError(t, s.process.Signal(syscall.SIGCONT))
			g.open()
			assert.Contains(t, string(<-done), "this process was paused or disconnected")
			s.expectTaken(t, 0)
		})
	}
}

// testKilledInitiator first lets the shop outlive another initiator, which has begun later and has stopped sending
// keep-alives. So the shop's own keep-alives are seen to work.
func (s *shop) testKilledInitiator(t *testing.T) {
	g, done := s.startOrder(t)
	silent := s.openGo(t)
	tx, err := silent.TM().Begin(t.Context(), tm.Options{Name: "silent"})
	require.NoError(t, err)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	_ = silent.Close(cancelled) // it reports the open transaction
	_, _ = s.openGo(t).TM().Wait(t.Context(), tx.XID())
	g.open()
	assert.NotContains(t, string(<-done), "exception")
	s.expectTaken(t, 1)
	assert.Empty(t, s.logLines("has no processor"), "errors about the responses to keep-alives")

	s.startOrder(t)
	require.NoError(t, s.process.Kill())
	s.awaitAbandoned(t, 1)
}

// TestAMissingUndoTableIsNamed needs an older Seata, because the newer ones fail to start without the table.
func TestAMissingUndoTableIsNamed(t *testing.T) {
	leaveToMakeStarter(t)
	s := openMarket(t, boot32Seata18).startShopWith(t, shopConfig{withoutUndoTable: true})
	db := s.databases["main"]
	assert.Len(t, s.logLines("The table undo_log is missing or unreadable in "+db.resourceID), 1)

	assert.NotEmpty(t, s.order(t, take).Exception)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		out, _ := exec.Command(testenv.QiaoProgram(t), "doctor", "--server", s.coordinator).CombinedOutput() // it fails once it finds the rollback
		require.Contains(c, string(out), "lacks the table undo_log")
	}, 2*shopPatience, 20*tick)

	_, err := db.Exec(javapeer.UndoTable)
	require.NoError(t, err)
	s.expectTaken(t, 0)
}
