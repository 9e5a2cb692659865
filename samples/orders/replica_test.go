package main

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// TestOneReplica sends the README's requests to a replica that runs the services in its own process. It restarts the
// replica with a different expiry while an order waits for its payment.
func TestOneReplica(t *testing.T) {
	for name, newDatabase := range map[string]func(testing.TB) string{"PostgreSQL": testenv.PostgreSQL, "MariaDB": testenv.MariaDB} {
		t.Run(name, func(t *testing.T) {
			dsn := newDatabase(t)
			address := testenv.FreeAddress(t)
			expect := func(method, path string, body any, wantStatus int, wantAnswer string) {
				t.Helper()
				require.EventuallyWithT(t, func(c *assert.CollectT) {
					status, answer, _ := send(t.Context(), method, "http://"+address+path, nil, body)
					assert.Equal(c, wantStatus, status)
					assert.Contains(c, string(answer), wantAnswer)
				}, time.Minute, 50*time.Millisecond)
			}

			stop := startReplica(t, dsn, address, 30*time.Minute)
			expect("POST", "/orders", Order{ID: "17", Item: lamp, Quantity: 2, Address: "Lisbon"}, http.StatusOK, `"state":"running"`)
			expect("POST", "/orders", Order{ID: "19", Item: lamp, Quantity: 1, Address: "Porto"}, http.StatusOK, `"state":"running"`)
			expect("POST", "/orders/19/refund", nil, http.StatusOK, `"state":"undone"`)
			expect("POST", "/orders", Order{ID: "18"}, http.StatusBadRequest, "quantity")
			expect("POST", "/orders/18/cancel", nil, http.StatusNotFound, "no such order")
			expect("GET", "/orders?state=lost", nil, http.StatusBadRequest, "undo-failed")
			stop()

			startReplica(t, dsn, address, time.Hour)
			expect("POST", "/webhooks/payment", Payment{ID: "p1", OrderID: "17"}, http.StatusOK, "{}")
			expect("GET", "/orders/17?wait=3s", nil, http.StatusOK, `"state":"succeeded"`)
			expect("POST", "/orders/17/cancel", nil, http.StatusConflict, "has ended")
			expect("POST", "/orders/17/refund", nil, http.StatusOK, `"state":"undone"`)
		})
	}
}

func startReplica(t *testing.T, dsn, address string, expiry time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		assert.NoError(t, runOnDatabase(ctx, dsn, address, replicaConfig{node: "a", expiry: expiry}))
	}()
	stop = func() {
		cancel()
		<-stopped
	}
	t.Cleanup(stop)
	return stop
}
