package datasource_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

func TestAMismatchAfterADeclinedCallNamesAcceptErrors(t *testing.T) {
	c, db := openHatStock(t, datasource.Config{})
	callee := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := db.ExecContext(r.Context(), "UPDATE stock SET n = n - 1")
		assert.NoError(t, err)
		w.WriteHeader(http.StatusPaymentRequired)
	}), carry.Policy{}))
	defer callee.Close()
	call := func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, callee.URL, nil)
		require.NoError(t, err)
		response, err := (&http.Client{Transport: &qiaohttp.Transport{}}).Do(request)
		require.NoError(t, err)
		return response.Body.Close()
	}

	err := c.TM().Run(t.Context(), tm.Options{}, call)
	require.ErrorIs(t, err, tm.ErrBranchMismatch)
	require.ErrorContains(t, err, "tm.AcceptErrors")

	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return call(tm.AcceptErrors(ctx)) }))
	var n int
	require.NoError(t, db.QueryRow("SELECT n FROM stock").Scan(&n))
	assert.Equal(t, 4, n)
}
