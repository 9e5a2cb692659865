package isolated

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"net/http"
	"os"
	"testing"
	"time"

	dubboclient "dubbo.apache.org/dubbo-go/v3/client"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/random"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	_ "dubbo.apache.org/dubbo-go/v3/filter/accesslog"
	_ "dubbo.apache.org/dubbo-go/v3/filter/echo"
	_ "dubbo.apache.org/dubbo-go/v3/filter/exec_limit"
	_ "dubbo.apache.org/dubbo-go/v3/filter/generic"
	_ "dubbo.apache.org/dubbo-go/v3/filter/graceful_shutdown"
	_ "dubbo.apache.org/dubbo-go/v3/filter/token"
	_ "dubbo.apache.org/dubbo-go/v3/filter/tps"
	"dubbo.apache.org/dubbo-go/v3/global"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	_ "dubbo.apache.org/dubbo-go/v3/proxy/proxy_factory"
	"dubbo.apache.org/dubbo-go/v3/server"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/dubbomq"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/tm"
)

const stockInterface = "sample.Stock"

// TestMain runs a service if the arguments are "service", its name, its DSN and the coordinators.
func TestMain(m *testing.M) {
	if len(os.Args) < 4 || os.Args[1] != "service" {
		os.Exit(m.Run())
	}
	dubbo.Register(dubbo.Config{})
	ctx := context.Background()
	name := os.Args[2]
	dsn := os.Args[3]
	cfg := client.Config{Addresses: os.Args[4:], ApplicationID: name, Token: client.TokenFile(name + ".token")}
	c, err := client.Open(ctx, cfg)
	for ; err != nil; c, err = client.Open(ctx, cfg) {
		log.Print(err)
		<-time.After(time.Second)
	}
	db := must(datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn}))
	application := &global.ApplicationConfig{Name: name, MetadataType: constant.RemoteMetadataStorageType}
	if name == "stock" {
		log.Fatal(serveStock(ctx, c, db, application))
	}
	placeOrders(ctx, c, db, application)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

// Stock is the service that runs in the network that has no coordinator.
type Stock struct {
	db     *sql.DB
	points *tcc.Handle[string]
}

// Take records an order's delivery under AT, and its points under TCC. The Java service bills it.
func (s *Stock) Take(ctx context.Context, order string) (bool, error) {
	if _, err := s.db.ExecContext(ctx, "INSERT INTO deliveries (id) VALUES (?)", order); err != nil {
		return false, err
	}
	if err := s.points.Try(ctx, order); err != nil {
		return false, err
	}
	return true, bill(ctx)
}

func bill(ctx context.Context) error {
	request := must(http.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1:8080/bill", nil))
	request.Header.Set("TX_XID", xid.FromContext(ctx))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New("billing answers " + response.Status)
	}
	return nil
}

func serveStock(ctx context.Context, c *client.Client, db *sql.DB, application *global.ApplicationConfig) error {
	change := func(reserved, granted int) func(context.Context, *sql.Tx, string) error {
		return func(ctx context.Context, tx *sql.Tx, _ string) error {
			_, err := tx.ExecContext(ctx, "UPDATE points SET reserved = reserved + ?, granted = granted + ?", reserved, granted)
			return err
		}
	}
	points := must(tcc.Register(ctx, c.RM(), fence.Guard(must(fence.New(db, "")), fence.Action[string]{
		Name: actionName, Try: change(1, 0), Confirm: change(-1, 1), Cancel: change(-1, 0),
	})))
	srv := must(server.NewServer(server.SetServerApplication(application), server.WithServerFilter(dubbo.ProviderFilters),
		server.WithServerProtocol(protocol.WithProtocol(dubbomq.Name),
			protocol.WithIp(testenv.NamespaceAddress), protocol.WithPort(9876)),
		server.WithServerSerialization(constant.Hessian2Serialization)))
	if err := srv.RegisterService(&Stock{db, points}, server.WithInterface(stockInterface)); err != nil {
		return err
	}
	return srv.Serve()
}

type withoutIDL struct{}

// placeOrders places orders until the process is killed or the file "stop" exists. It rolls back every third order.
func placeOrders(ctx context.Context, c *client.Client, db *sql.DB, application *global.ApplicationConfig) {
	cli := must(dubboclient.NewClient(dubboclient.SetClientApplication(application), dubboclient.WithClientFilter(dubbo.ConsumerFilter)))
	stock := must(cli.NewService(&withoutIDL{}, dubboclient.WithInterface(stockInterface), dubboclient.WithProtocol(dubbomq.Name),
		dubboclient.WithURL(dubbomq.Name+"://"+nameServer), dubboclient.WithSerialization(constant.Hessian2Serialization)))
	for n := 1; ; n++ {
		if _, err := os.Stat("stop"); err == nil {
			log.Print("stopped ordering")
			select {} // Keep the process alive, so that it can still handle phase two.
		}
		var order string
		err := c.TM().Run(ctx, tm.Options{Name: "order", Timeout: 15 * time.Second}, func(ctx context.Context) error {
			order = xid.FromContext(ctx)
			log.Println("outcome of", order, unknown) // This remains the last logged outcome if the process is killed.
			if _, err := db.ExecContext(ctx, "INSERT INTO orders (id) VALUES (?)", order); err != nil {
				return err
			}
			err := stock.CallUnary(ctx, []any{order}, new(bool), "Take", dubboclient.WithCallRequestTimeout(5*time.Second))
			if err == nil && n%3 == 0 {
				return errors.New("the customer cancels")
			}
			return err
		})
		if err == nil {
			log.Println("outcome of", order, committed)
		} else if order != "" && !errors.Is(err, tm.ErrOutcomeUnknown) {
			log.Println("outcome of", order, rolledBack)
		}
		if err != nil {
			log.Print(err)
			<-time.After(20 * time.Millisecond) // Avoid a busy loop during an outage.
		}
	}
}
