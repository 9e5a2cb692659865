package system

// This test imports every registry. In client/naming it would make go mod tidy resolve etcd's dependencies for every
// user of the SDK, which fails in a module that also uses seata-go or Sentinel.

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre/apollo"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/consul"
	"github.com/qiao-tx/qiao/client/naming/etcd"
	"github.com/qiao-tx/qiao/client/naming/nacos"
	"github.com/qiao-tx/qiao/client/naming/namingserver"
	"github.com/qiao-tx/qiao/client/naming/redis"
	"github.com/qiao-tx/qiao/client/naming/zookeeper"
)

// Close does not queue behind requests to a server that accepts connections and never answers.
func TestCloseWhileConnecting(t *testing.T) {
	at := func(port int) []string { return []string{fmt.Sprint("127.0.0.1:", port)} }
	for name, open := range map[string]func(port int) (io.Closer, error){
		"Apollo": func(p int) (io.Closer, error) { return apollo.New(apollo.Config{Servers: at(p), AppID: "a"}) },
		"Consul": func(p int) (io.Closer, error) { return consul.New(consul.Config{Address: at(p)[0]}) },
		"etcd": func(p int) (io.Closer, error) {
			return etcd.New(etcd.Config{Endpoints: at(p), Username: "u", Password: "p"})
		},
		// Without a user name, the Nacos client connects only to the gRPC port, which is 1000 above the configured
		// port.
		"Nacos": func(p int) (io.Closer, error) { return nacos.New(nacos.Config{Servers: at(p - 1000)}) },
		"naming server": func(p int) (io.Closer, error) {
			return namingserver.New(namingserver.Config{Servers: at(p), Group: "g", Username: "u", Password: "p"})
		},
		"Redis":     func(p int) (io.Closer, error) { return redis.New(redis.Config{Address: at(p)[0], Password: "p"}) },
		"ZooKeeper": func(p int) (io.Closer, error) { return zookeeper.New(zookeeper.Config{Servers: at(p)}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var requests sync.WaitGroup
			defer requests.Wait()
			listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			require.NoError(t, err)
			defer listener.Close()
			r, err := open(listener.Addr().(*net.TCPAddr).Port)
			require.NoError(t, err)
			for range 12 {
				requests.Go(func() { request(t.Context(), r) })
			}
			require.NoError(t, listener.SetDeadline(time.Now().Add(time.Minute)))
			conn, err := listener.Accept()
			require.NoError(t, err)
			defer conn.Close()
			began := time.Now()
			require.NoError(t, r.Close())
			require.Less(t, time.Since(began), 5*naming.RequestWait)
		})
	}
}

func request(ctx context.Context, to io.Closer) {
	switch to := to.(type) {
	case naming.Resolver:
		_, _ = to.Resolve(ctx)
	case *apollo.App:
		_, _ = to.Centre("").Read(ctx)
	}
}
