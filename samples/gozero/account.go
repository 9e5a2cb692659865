package main

import (
	"context"
	"net/http"

	"github.com/zeromicro/go-zero/core/stores/sqlx"
	"github.com/zeromicro/go-zero/rest"
	"github.com/zeromicro/go-zero/rest/httpx"

	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
)

type debitRequest struct {
	Customer string `json:"customer"`
	Amount   int64  `json:"amount"`
}

// newAccountServer returns the HTTP server of the account service. Its middleware
// makes the handlers join the caller's global transaction.
func newAccountServer(c rest.RestConf, db sqlx.SqlConn) *rest.Server {
	join := func(next http.Handler) http.Handler { return qiaohttp.Middleware(next, carry.Policy{}) }
	server := rest.MustNewServer(c)
	server.Use(rest.ToMiddleware(join))
	server.AddRoute(rest.Route{Method: http.MethodPost, Path: "/debit", Handler: func(w http.ResponseWriter, r *http.Request) {
		var in debitRequest
		if err := httpx.Parse(r, &in); err != nil {
			httpx.Error(w, err)
			return
		}
		respond(w, debit(r.Context(), db, in))
	}})
	return server
}

func debit(ctx context.Context, db sqlx.SqlConn, in debitRequest) error {
	// TransactCtx does not pass ctx to the database when it begins the local transaction. That transaction still joins
	// the global transaction, because its first statement has ctx.
	return db.TransactCtx(ctx, func(ctx context.Context, tx sqlx.Session) error {
		return refusedIfUnchanged(tx.ExecCtx(ctx,
			"UPDATE accounts SET balance = balance - ? WHERE customer = ? AND balance >= ?", in.Amount, in.Customer, in.Amount))
	})
}
