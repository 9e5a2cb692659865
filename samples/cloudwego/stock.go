package main

import (
	"context"
	"database/sql"
	"errors"
	"net/http"

	"github.com/cloudwego/kitex/pkg/kerrors"
	"github.com/cloudwego/kitex/server"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/samples/cloudwego/kitex_gen/shop"
	"github.com/qiao-tx/qiao/samples/cloudwego/kitex_gen/shop/stock"
	"github.com/qiao-tx/qiao/samples/cloudwego/qiaokitex"
)

// newStockServer returns the Kitex server of the stock service. ServerSuite makes
// its handlers join the caller's global transaction.
func newStockServer(db *sql.DB, options ...server.Option) server.Server {
	return stock.NewServer(&stockService{db}, append(options, server.WithSuite(qiaokitex.ServerSuite{}))...)
}

type stockService struct{ db *sql.DB }

// Take removes a quantity of an item from the stock. It reports insufficient stock and lock conflicts as business
// errors, which Kitex's circuit breakers do not count.
func (s stockService) Take(ctx context.Context, item string, quantity int64) error {
	err := refusedIfUnchanged(s.db.ExecContext(ctx,
		"UPDATE stock SET quantity = quantity - ? WHERE item = ? AND quantity >= ?", quantity, item, quantity))
	switch {
	case errors.Is(err, errRefused):
		return &shop.OutOfStock{}
	case errors.Is(err, qiao.ErrLockConflict):
		return kerrors.NewBizStatusError(http.StatusConflict, err.Error())
	}
	return err
}
