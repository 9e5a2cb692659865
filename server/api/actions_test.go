package api

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

func TestAction(t *testing.T) {
	var did []string
	w := newWorld(t, func(c *Config) { c.Coordinator = fakeCoordinator{actions: &did} })
	x := w.begin(nil)
	path := Prefix + "transactions/" + x + "/actions"
	status, answer := w.do(http.MethodPost, path, `{"action":"resolve","branch":"7","reason":"<b>paid</b>","who":"ann","revision":3}`, "Content-Type: application/json")
	require.Equal(t, http.StatusOK, status, answer)
	var d operator.Details
	decode(t, answer, &d)
	require.Equal(t, x, d.XID)
	require.Equal(t, []string{"resolve " + x + " 7 3 <b>paid</b> ann 127.0.0.1:50000\n"}, did)
}

// unavailableStore is a store whose transactions cannot be loaded.
type unavailableStore struct{ storage.Store }

func (unavailableStore) Load(context.Context, string) (storage.State, error) {
	return storage.State{}, storage.ErrUnavailable
}

func TestAnActionWhoseEffectIsNotSeen(t *testing.T) {
	var did []string
	w := newWorld(t, func(c *Config) { c.Coordinator, c.Store = fakeCoordinator{actions: &did}, unavailableStore{c.Store} })
	_, err := w.Act(t.Context(), node+":7", operator.Action{Kind: operator.Retry, Reason: "r"})
	require.ErrorContains(t, err, "the action was carried out")
	require.Len(t, did, 1)
}

// A refused request must not reach the coordinator.
func TestRefusedActions(t *testing.T) {
	var did []string
	w := newWorld(t, func(c *Config) { c.Coordinator = fakeCoordinator{actions: &did} })
	path := Prefix + "transactions/" + w.begin(nil) + "/actions"
	const retry, kind = `{"action":"retry","reason":"r"}`, "Content-Type: application/json; charset=utf-8"
	for name, test := range map[string]struct {
		body   string
		header []string
		status int
	}{
		"a form":          {retry, []string{"Content-Type: text/plain"}, http.StatusUnsupportedMediaType},
		"no type":         {retry, nil, http.StatusUnsupportedMediaType},
		"from elsewhere":  {retry, []string{kind, "From: 10.0.0.1:400"}, http.StatusForbidden},
		"another page":    {retry, []string{kind, "Origin: http://example.org"}, http.StatusForbidden},
		"no JSON":         {`action=retry`, []string{kind}, http.StatusBadRequest},
		"a wrong type":    {`{"action":7}`, []string{kind}, http.StatusBadRequest},
		"an unknown name": {`{"action":"retry","reason":"r","force":true}`, []string{kind}, http.StatusBadRequest},
		"two values":      {retry + retry, []string{kind}, http.StatusBadRequest},
		"nothing":         {"", []string{kind}, http.StatusBadRequest},
		"too long":        {`{"reason":"` + strings.Repeat("x", maxBodyBytes) + `"}`, []string{kind}, http.StatusRequestEntityTooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			status, answer := w.do(http.MethodPost, path, test.body, test.header...)
			require.Equal(t, test.status, status, answer)
			var e operator.Error
			decode(t, answer, &e)
			require.NotEmpty(t, e.Message)
			require.NotEmpty(t, e.Remedy)
		})
	}
	require.Empty(t, did)
}

func TestCoordinatorsRefusalIsPassedOn(t *testing.T) {
	refusal := &operator.Error{Code: operator.CodeConflict, Message: "it has moved on", Remedy: "look again"}
	w := newWorld(t, func(c *Config) { c.Coordinator = fakeCoordinator{refuseWith: refusal} })
	_, err := w.Act(t.Context(), w.begin(nil), operator.Action{Kind: operator.Retry, Reason: "r"})
	require.Equal(t, refusal, err)
}

// slowCoordinator is a coordinator whose actions take a minute, as if its services were slow.
type slowCoordinator struct{ fakeCoordinator }

func (slowCoordinator) Operate(ctx context.Context, _ string, _ operator.Action, _ string) error {
	select {
	case <-time.After(time.Minute):
		return nil
	case <-ctx.Done():
		return &operator.Error{Code: operator.CodeUnavailable, Message: "not done yet"}
	}
}

// The connection is closed after 30 seconds. If the server has not replied by then, the operator is told that the
// server has died.
func TestAnActionIsAnsweredBeforeItsConnectionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, api: New(Config{Coordinator: slowCoordinator{}, Store: memory.New()})}
		began := time.Now()
		status, answer := w.do(http.MethodPost, Prefix+"transactions/"+node+":7/actions", `{"action":"retry","reason":"r"}`, "Content-Type: application/json")
		require.Less(t, time.Since(began), 30*time.Second)
		require.Equal(t, http.StatusServiceUnavailable, status)
		require.Contains(t, answer, "not done yet")
	})
}
