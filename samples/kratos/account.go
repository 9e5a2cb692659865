package main

import (
	"context"
	"database/sql"
	"net/http"

	"github.com/go-kratos/kratos/v2/middleware/recovery"
	khttp "github.com/go-kratos/kratos/v2/transport/http"

	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/samples/shop/overgrpc/shoppb"
)

// newAccountServer returns the HTTP server of the account service. Its filter makes the handlers join the caller's
// global transaction.
func newAccountServer(db *sql.DB) *khttp.Server {
	join := func(next http.Handler) http.Handler { return qiaohttp.Middleware(next, carry.Policy{}) }
	server := khttp.NewServer(
		khttp.Address("127.0.0.1:0"),
		khttp.Timeout(callTimeout),
		khttp.Middleware(recovery.Recovery(), transactionErrors),
		khttp.Filter(join),
	)
	server.Route("/").POST("/debit", handler(func(ctx context.Context, in *shoppb.Debiting) error {
		return updateOrRefuse(ctx, db, errNoMoney, "UPDATE accounts SET balance = balance - ? WHERE customer = ? AND balance >= ?",
			in.Amount, in.Customer, in.Amount)
	}))
	return server
}
