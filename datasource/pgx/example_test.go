package qiaopgx_test

import (
	"context"
	"log"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/tm"
)

func ExampleOpen() {
	ctx := context.Background()
	c, err := client.Open(ctx, client.Config{
		Addresses: []string{"127.0.0.1:8091"}, ApplicationID: "shop",
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)
	pool, err := qiaopgx.Open(ctx, c.RM(), datasource.Config{DSN: os.Getenv("DATABASE_URL")})
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	err = c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "UPDATE item SET stock = stock - 1 WHERE id = @id", pgx.NamedArgs{"id": 1})
			return err
		})
	})
	if err != nil {
		log.Print(err)
	}
}
