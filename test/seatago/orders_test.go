package seatago

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	seataclient "github.com/seata/seata-go/pkg/client"
	seatasql "github.com/seata/seata-go/pkg/datasource/sql"
	seatasource "github.com/seata/seata-go/pkg/datasource/sql/datasource"
	"github.com/seata/seata-go/pkg/datasource/sql/types"
	seatatm "github.com/seata/seata-go/pkg/tm"
	seatalog "github.com/seata/seata-go/pkg/util/log"
	"go.uber.org/zap"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/cmd/qiao/appbench"
)

// ordersCommand is the argument that makes the test binary run an order service instead of the tests. It is followed by
// an orderService as JSON.
const ordersCommand = "orders"

// orderTimeout limits an order of a Go service, and Java's wait for a pooled connection.
const orderTimeout = 10 * time.Second

// orderService runs the benchmark's orders in Go, with the protocol of testdata/java/Orders.java.
type orderService struct {
	// Mode is one of appbench.Modes, unless Settings names a configuration file of seata-go.
	Mode, Settings       string
	Coordinator, Address string
	Setup                appbench.Setup
}

// serveOrders serves until standard input ends.
func serveOrders(config string) error {
	var s orderService
	if err := json.Unmarshal([]byte(config), &s); err != nil {
		return err
	}
	service, err := s.open()
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", s.Address)
	if err != nil {
		return err
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go answerOrders(conn, service)
		}
	}()
	_, _ = io.Copy(io.Discard, os.Stdin)
	return service.Close()
}

func (s orderService) open() (appbench.Service, error) {
	if s.Settings != "" {
		return s.openSeataGo()
	}
	cfg := client.Config{Addresses: []string{s.Coordinator}, ApplicationID: "orders"}
	modes, err := appbench.Select(appbench.Modes(&cfg), []string{s.Mode})
	if err != nil {
		return appbench.Service{}, err
	}
	workloads, err := appbench.Select(appbench.Workloads(), []string{s.Setup.Workload.Name})
	if err != nil {
		return appbench.Service{}, err
	}
	s.Setup.Workload = workloads[0] // the workload's counters were lost in JSON
	return modes[0].Open(context.Background(), s.Setup)
}

func (s orderService) openSeataGo() (appbench.Service, error) {
	seataclient.InitPath(s.Settings)
	seatalog.SetLogger(zap.NewNop().Sugar()) // by default it logs several lines for each order
	aliasUndoParser()
	pools, err := s.Setup.Open(func(_, dsn string) (*sql.DB, error) {
		cfg, err := mysql.ParseDSN(dsn)
		if err != nil {
			return nil, err
		}
		cfg.InterpolateParams = true // without it, statements with arguments fail with "invalid conn"
		return sql.Open(seatasql.SeataATMySQLDriver, cfg.FormatDSN())
	})
	seatasource.RegisterTableCache(types.DBTypeMySQL, &schemas{TableMetaCache: seatasource.GetTableCache(types.DBTypeMySQL)})
	place := func(ctx context.Context, o appbench.Order) error {
		var cause error // kept here because seata-go does not wrap the error, and swallows panics
		config := &seatatm.GtxConfig{Name: "order", Timeout: time.Minute}
		err := seatatm.WithGlobalTx(ctx, config, func(ctx context.Context) (err error) {
			defer func() {
				if p := recover(); p != nil {
					err = fmt.Errorf("panic: %v", p)
				}
				cause = err
			}()
			return o.Run(ctx, pools)
		})
		if errors.Is(cause, appbench.ErrDeclined) {
			return cause
		}
		return err
	}
	return appbench.Service{Place: place, Close: func() error { return nil }}, err
}

// schemas is a cache in front of the schema cache of seata-go 1.2.0. That cache leaks a connection on every lookup, and
// so exhausts the database's connections within a second.
type schemas struct {
	seatasource.TableMetaCache
	tables sync.Map
}

func (s *schemas) GetTableMeta(_ context.Context, database, table string) (*types.TableMeta, error) {
	load, _ := s.tables.LoadOrStore(table, sync.OnceValues(func() (*types.TableMeta, error) {
		return s.TableMetaCache.GetTableMeta(context.Background(), database, table)
	}))
	return load.(func() (*types.TableMeta, error))()
}

func answerOrders(conn net.Conn, service appbench.Service) {
	defer conn.Close()
	in := json.NewDecoder(conn)
	out := json.NewEncoder(conn)
	for {
		var order appbench.Order
		if in.Decode(&order) != nil {
			return
		}
		restoreIntegers(order)
		ctx, cancel := context.WithTimeout(context.Background(), orderTimeout)
		var answer string
		if err := service.Place(ctx, order); err != nil {
			answer = err.Error()
		}
		cancel()
		_ = out.Encode(answer) // if this fails, the next read fails too
	}
}

func restoreIntegers(o appbench.Order) {
	for _, step := range o.Steps {
		for _, s := range step.Statements {
			for i, arg := range s.Args {
				if number, ok := arg.(float64); ok {
					s.Args[i] = int64(number)
				}
			}
		}
	}
}
