package http_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// The handler of another service runs in the caller's global transaction.
func Example() {
	ctx := context.Background()
	coordinator, err := servertest.NewServer() // in production: qiao server
	if err != nil {
		log.Fatal(err)
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{
		Addresses: []string{coordinator.Address}, ApplicationID: "shop",
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	// The called service. Statements that it runs with r.Context() join the transaction.
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, xid.FromContext(r.Context()))
	})
	stock := httptest.NewServer(qiaohttp.Middleware(handler, qiaohttp.Config{}))
	defer stock.Close()

	// The calling service.
	web := &http.Client{Transport: &qiaohttp.Transport{}}
	err = c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, stock.URL, nil)
		if err != nil {
			return err
		}
		resp, err := web.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("stock: %s", resp.Status) // rolls back
		}
		body, err := io.ReadAll(resp.Body)
		fmt.Println("same transaction:", string(body) == xid.FromContext(ctx))
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: same transaction: true
}
