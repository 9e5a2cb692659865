package fenceredis_test

import (
	"context"
	"log"

	"github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/client"
	fenceredis "github.com/qiao-tx/qiao/rm/tcc/fence/redis"
	"github.com/qiao-tx/qiao/tm"
)

type Reservation struct {
	Item  string
	Count int
}

var reserveStock = fenceredis.Action[Reservation]{
	Name: "stock-reserve",
	Keys: func(r Reservation) []string { return []string{"stock:" + r.Item} },
	Args: func(r Reservation) []any { return []any{r.Count, -r.Count} },
	Try: `if redis.call('HINCRBY', KEYS[1], 'free', ARGV[2]) < 0 then
		return redis.error_reply('out of stock')
	end`,
	Confirm: `redis.call('HINCRBY', KEYS[1], 'sold', ARGV[1])`,
	Cancel:  `redis.call('HINCRBY', KEYS[1], 'free', ARGV[1])`,
}

func ExampleRegister() {
	ctx := context.Background()
	c, err := client.Open(ctx, client.Config{Addresses: []string{"127.0.0.1:8091"}, ApplicationID: "stock"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)
	f, err := fenceredis.New(redis.NewClient(&redis.Options{Addr: "127.0.0.1:6379"}), fenceredis.Config{})
	if err != nil {
		log.Fatal(err)
	}
	reserve, err := fenceredis.Register(ctx, c.RM(), f, reserveStock)
	if err != nil {
		log.Fatal(err)
	}
	log.Println(c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		return reserve.Try(ctx, Reservation{"hat", 2})
	}))
}
