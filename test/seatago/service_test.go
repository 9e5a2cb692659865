package seatago

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"testing"
	"time"
	"unsafe"

	"github.com/seata/seata-go/pkg/client"
	seatasql "github.com/seata/seata-go/pkg/datasource/sql"
	"github.com/seata/seata-go/pkg/datasource/sql/undo/parser"
	"github.com/seata/seata-go/pkg/rm/tcc"
	"github.com/seata/seata-go/pkg/tm"
)

// These environment variables make the test binary run a seata-go service instead of the tests. The service needs its
// own process, because a program can have only one seata-go client, which never stops and has data races.
const (
	serviceVariable = "SEATAGO_SERVICE" // the file with seata-go's settings
	dsnVariable     = "SEATAGO_DSN"
	testVariable    = "SEATAGO_TEST" // the URL to which the service sends its events
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == ordersCommand {
		if err := serveOrders(os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, "the order service:", err)
			os.Exit(1)
		}
		return
	}
	settings := os.Getenv(serviceVariable)
	if settings == "" {
		os.Exit(m.Run())
	}
	if err := serve(settings); err != nil {
		fmt.Fprintln(os.Stderr, "the service of seata-go:", err)
		os.Exit(1)
	}
}

// work is one global transaction of the service.
type work struct {
	// Statements run under AT, each in a local transaction of its own.
	Statements []string
	// Try is the argument of a TCC action.
	Try string
	// Fail makes the transaction roll back.
	Fail bool
}

func serve(settings string) error {
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	client.InitPath(settings)
	aliasUndoParser()
	db, err := sql.Open(seatasql.SeataATMySQLDriver, os.Getenv(dsnVariable))
	if err != nil {
		return err
	}
	action, err := tcc.NewTCCServiceProxy(reserve{})
	if err != nil {
		return err
	}
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		var order work
		if err := json.NewDecoder(r.Body).Decode(&order); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		err := tm.WithGlobalTx(r.Context(), &tm.GtxConfig{Name: "test", Timeout: time.Minute}, func(ctx context.Context) error {
			return order.run(ctx, db, action)
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	})
	listener, err := listen()
	if err != nil {
		return err
	}
	if err := notifyTest("ready", listener.Addr().String()); err != nil {
		return err
	}
	return http.Serve(listener, nil)
}

func (o *work) run(ctx context.Context, db *sql.DB, action *tcc.TCCServiceProxy) error {
	for _, statement := range o.Statements {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	if o.Try != "" {
		if _, err := action.Prepare(ctx, o.Try); err != nil {
			return err
		}
	}
	if err := notifyTest("worked", ""); err != nil {
		return err
	}
	if o.Fail {
		return errors.New("asked to fail")
	}
	return nil
}

// aliasUndoParser works around the one bug that keeps AT in seata-go 1.2.0 from working at all. It looks up the parser
// of undo records as "jackson", but registers it as "json". No setting changes that.
func aliasUndoParser() {
	field := reflect.ValueOf(parser.GetCache()).Elem().FieldByName("serializerNameToParser")
	parsers := *(*map[string]parser.UndoLogParser)(unsafe.Pointer(field.UnsafeAddr()))
	parsers["jackson"] = parsers["json"]
}

// reserve is a TCC action that notifies the test of its calls.
type reserve struct{}

func (reserve) Prepare(_ context.Context, argument any) (bool, error) {
	return true, notifyTest("try", fmt.Sprint(argument))
}

func (reserve) Commit(_ context.Context, c *tm.BusinessActionContext) (bool, error) {
	return true, notifyTest("confirm", c.Xid)
}

func (reserve) Rollback(_ context.Context, c *tm.BusinessActionContext) (bool, error) {
	return true, notifyTest("cancel", c.Xid)
}

func (reserve) GetActionName() string { return "reserve" }
