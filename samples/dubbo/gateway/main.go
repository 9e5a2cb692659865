// Command gateway is a sample service that runs behind a gateway such as Pixiu. It can be served over Dubbo with a
// registry, over Triple, or over HTTP.
//
// Each call takes one piece of an item from the stock, in the caller's global transaction, and can ask another service
// to do the same. After that, the call fails if the item is "broken", and hangs if the item is "slow". See
// docs/gateways.md. The tests of client/pixiu run this program.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"

	_ "dubbo.apache.org/dubbo-go/v3/cluster/cluster/failover"
	_ "dubbo.apache.org/dubbo-go/v3/cluster/loadbalance/random"
	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	_ "dubbo.apache.org/dubbo-go/v3/filter/accesslog"
	_ "dubbo.apache.org/dubbo-go/v3/filter/echo"
	_ "dubbo.apache.org/dubbo-go/v3/filter/exec_limit"
	_ "dubbo.apache.org/dubbo-go/v3/filter/generic"
	_ "dubbo.apache.org/dubbo-go/v3/filter/graceful_shutdown"
	_ "dubbo.apache.org/dubbo-go/v3/filter/token"
	_ "dubbo.apache.org/dubbo-go/v3/filter/tps"
	"dubbo.apache.org/dubbo-go/v3/global"
	_ "dubbo.apache.org/dubbo-go/v3/metadata/mapping/metadata"
	_ "dubbo.apache.org/dubbo-go/v3/metadata/report/zookeeper"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/dubbo"
	_ "dubbo.apache.org/dubbo-go/v3/protocol/triple"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	_ "dubbo.apache.org/dubbo-go/v3/proxy/proxy_factory"
	"dubbo.apache.org/dubbo-go/v3/registry"
	_ "dubbo.apache.org/dubbo-go/v3/registry/directory"
	_ "dubbo.apache.org/dubbo-go/v3/registry/protocol"
	_ "dubbo.apache.org/dubbo-go/v3/registry/servicediscovery"
	_ "dubbo.apache.org/dubbo-go/v3/registry/zookeeper"
	"dubbo.apache.org/dubbo-go/v3/server"
	_ "github.com/go-sql-driver/mysql"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao"
	qiaodubbo "github.com/qiao-tx/qiao/client/dubbo"
)

// serviceInterface is the service's Dubbo interface name.
const serviceInterface = "sample.Stock"

func main() {
	name := flag.String("name", "stock", "the name of the application, which the processes of a service share")
	rpc := flag.String("rpc", "http", "dubbo, triple or http")
	listen := flag.String("listen", "", "host:port")
	coordinator := flag.String("coordinator", "", "host:port")
	zookeeper := flag.String("zookeeper", "", "the registry's host:port, for Dubbo")
	next := flag.String("next", "", "the URL of Take of another service, over Triple, which is asked as well")
	dsn := flag.String("dsn", "", "a database of MySQL or MariaDB with the table stock")
	flag.Parse()
	ctx := context.Background()
	q, err := qiao.Connect(ctx, *name, *coordinator)
	if err != nil {
		log.Fatal(err)
	}
	db, err := q.OpenDB(ctx, "mysql", *dsn)
	if err != nil {
		log.Fatal(err)
	}
	go func() { // Exit when the parent process closes our standard input.
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	s := &Stock{db: db, nextURL: *next, httpClient: &http.Client{Transport: q.Transport(nil)}}
	if *rpc == "http" {
		log.Fatal(http.ListenAndServe(*listen, q.Middleware(http.HandlerFunc(s.serveHTTP))))
	}
	qiaodubbo.Setup(q)
	if err := s.serveDubbo(*rpc, *listen, *zookeeper); err != nil {
		log.Fatal(err)
	}
}

// Stock implements the service. nextURL is the URL of the other service that Take calls, or empty.
type Stock struct {
	db      *sql.DB
	nextURL string
	// httpClient propagates the transaction in a request's context.
	httpClient *http.Client
}

// Take removes one piece of an item from the stock, and asks the next service, if any, to do the same.
func (s *Stock) Take(ctx context.Context, item string) (string, error) {
	log.Println("take", item)
	result, err := s.db.ExecContext(ctx, "UPDATE stock SET n = n - 1 WHERE item = ?", item)
	if err != nil {
		return "", err
	}
	if n, err := result.RowsAffected(); err != nil || n != 1 {
		return "", errors.Join(err, fmt.Errorf("there is no %s", item))
	}
	if s.nextURL != "" {
		if err := s.callNext(ctx, item); err != nil {
			return "", err
		}
	}
	switch item {
	case "broken":
		return "", errors.New("it is broken")
	case "slow":
		select {} // block until the process exits; callers time out first
	}
	return "taken", nil
}

// callNext calls Take on the next service. It uses plain HTTP, because Triple also accepts JSON over HTTP.
func (s *Stock) callNext(ctx context.Context, item string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, s.nextURL, strings.NewReader(strconv.Quote(item)))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := s.httpClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		text, err := io.ReadAll(response.Body)
		return errors.Join(fmt.Errorf("%s: %s: %s", s.nextURL, response.Status, text), err)
	}
	return nil
}

func (s *Stock) serveHTTP(w http.ResponseWriter, r *http.Request) {
	answer, err := s.Take(r.Context(), r.FormValue("item"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprintln(w, answer)
}

// serveDubbo serves the stock over the protocol rpc, "dubbo" or "triple". If zookeeper is not empty, it also registers
// the service at that address.
func (s *Stock) serveDubbo(rpc, listen, zookeeper string) error {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return err
	}
	portNumber, err := strconv.Atoi(port)
	if err != nil {
		return err
	}

	protocolOption := protocol.WithDubbo()
	if rpc == "triple" {
		protocolOption = protocol.WithTriple()
	}
	options := []server.ServerOption{
		server.SetServerApplication(&global.ApplicationConfig{Name: "stock", MetadataType: constant.RemoteMetadataStorageType}),
		server.WithServerProtocol(protocolOption.(protocol.ServerOption), protocol.WithIp(host), protocol.WithPort(portNumber)),
	}
	if zookeeper != "" {
		options = append(options, server.WithServerRegistry(registry.WithZookeeper(), registry.WithAddress(zookeeper)))
	}
	srv, err := server.NewServer(options...)
	if err != nil {
		return err
	}

	serviceOptions := []server.ServiceOption{server.WithInterface(serviceInterface)}
	if rpc == "triple" {
		err = srv.Register(s, tripleServiceInfo, serviceOptions...)
	} else {
		err = srv.RegisterService(s, append(serviceOptions, server.WithSerialization(constant.Hessian2Serialization))...)
	}
	return errors.Join(err, srv.Serve())
}

// tripleServiceInfo is the service description that protoc-gen-go-triple would generate for a service whose messages are
// strings. A service that is registered this way also accepts JSON.
var tripleServiceInfo = &common.ServiceInfo{InterfaceName: serviceInterface, Methods: []common.MethodInfo{{
	Name: "Take", Type: constant.CallUnary, ReqInitFunc: func() any { return new(wrapperspb.StringValue) },
	MethodFunc: func(ctx context.Context, args []any, handler any) (any, error) {
		answer, err := handler.(*Stock).Take(ctx, args[0].(*wrapperspb.StringValue).Value)
		if err != nil {
			return nil, err
		}
		return triple_protocol.NewResponse(wrapperspb.String(answer)), nil
	},
}}}
