//go:build linux

package javaclient

import (
	"flag"
	"net/http"
	"path"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre/apollo"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/namingserver"
	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/client/naming/zookeeper"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// TestUnmodifiedJavaClientFindsUsInEtcd checks that an unmodified client with registry.type=etcd3 finds our servers in
// etcd. It must get no error when a server leaves, and must recover when a server is killed.
//
// The client looks for new nodes only after a minute, and then every ten seconds; see
// org.apache.seata.core.rpc.netty.AbstractNettyRemotingClient.
func TestUnmodifiedJavaClientFindsUsInEtcd(t *testing.T) {
	t.Parallel()
	e := testenv.Etcd(t)
	var all []*testenv.Coordinator
	for range 3 {
		all = append(all, testenv.Qiao(t, "--registry-type", "etcd3", "--registry-etcd3-server-addr", e.Endpoint(),
			"--registry-wait", "5m", "--registry-etcd3-lease-ttl", "10s", "--registry-leave-wait", "1h", "--drain-timeout", "2h"))
	}
	leaving := all[0]
	killed := all[1]
	staying := all[2]
	java := StartFinding(t, "etcd3", e.Endpoint(), "java-etcd")
	t.Run("begin and decide without branches", func(t *testing.T) { testNoBranches(t, java) })
	t.Run("TCC", func(t *testing.T) { testTCC(t, java) })

	// home begins a transaction, and returns the address of its coordinator. It leaves the transaction undecided. If
	// that node had just left, a Java client would send the commit to any other node, which works only if the nodes
	// share a store. Java's nodes do, but the nodes in this test do not.
	home := func() string {
		x := begin(java)
		return x[:strings.LastIndexByte(x, ':')]
	}
	for _, tc := range all {
		require.Eventually(t, func() bool { return home() == tc.Address() }, patience, time.Millisecond)
	}
	// forgotten returns a condition that reports whether Java has removed a node from its list. Java picks a listed
	// node at random, so the condition tries many times.
	forgotten := func(ask func() bool) func() bool {
		return func() bool {
			for range 64 {
				if !ask() {
					return false
				}
			}
			return true
		}
	}
	require.NoError(t, leaving.Process().Signal(syscall.SIGTERM))
	require.Eventually(t, forgotten(func() bool { return home() != leaving.Address() }), patience, 10*time.Millisecond, "a begin fails, or it is still listed")
	leaving.Stop() // it need not wait for other clients
	for range 50 {
		assert.NotEqual(t, leaving.Address(), home())
	}
	killed.Kill()
	require.Eventually(t, forgotten(func() bool {
		return strings.HasPrefix(java.Do(javapeer.Command{"op": "begin", "name": "test", "timeout": ampleTimeoutMillis}).XID, staying.Address())
	}), patience, 10*time.Millisecond)
	t.Run("AT restores rows", func(t *testing.T) { testAT(t, java, testenv.MySQLServers()[0]) })
}

var neighbours = flag.Bool("neighbours", false, "also test with registries whose servers take long to get (make neighbours)")

type silence struct{}

func (silence) Printf(string, ...any) {}

// storeInZooKeeper writes the document of Seata's configuration centre to the path where the package
// client/naming/zookeeper reads it.
func storeInZooKeeper(t *testing.T, address, document string) {
	c, _, err := zk.Connect([]string{address}, time.Minute, zk.WithLogger(silence{}), zk.WithLogInfo(false))
	require.NoError(t, err)
	defer c.Close()
	_, err = c.Create(path.Dir(zookeeper.DefaultDocument), nil, 0, zk.WorldACL(zk.PermAll))
	require.NoError(t, err)
	_, err = c.Create(zookeeper.DefaultDocument, []byte(document), 0, zk.WorldACL(zk.PermAll))
	require.NoError(t, err)
}

// An unmodified client must also find our servers in the other registries.
func TestUnmodifiedJavaClientFindsUsInOtherRegistries(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	registries := map[string]func() (address string){
		"zk":    func() string { return testenv.ZooKeeper(t).Addr() },
		"redis": func() string { return testenv.Redis(t).Addr() },
	}
	if *neighbours {
		registries["nacos"] = func() string { return testenv.Nacos(t, "").Addr() }
		registries["consul"] = func() string { return testenv.Consul(t).Addr() }
		registries["polaris"] = func() string { return testenv.Polaris(t).Addr() }
	}
	for name, start := range registries {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kind, address := name, start()
			if name == "polaris" { // Polaris speaks the protocol of Nacos
				kind = "nacos"
			}
			cluster := "default"
			settings := []string{"registry." + kind + ".db=0"}
			if kind == "zk" { // ZooKeeper also holds the client's settings
				cluster = "east"
				storeInZooKeeper(t, address, "service.vgroupMapping.default_tx_group="+cluster)
				settings = append(settings, "config.type=zk", "config.zk.serverAddr="+address)
				address += "/fleet" // the registry is below a root path
			}
			tc := testenv.Qiao(t, "--registry-type", kind, "--registry-"+kind+"-server-addr", address, "--registry-"+kind+"-cluster", cluster, "--registry-wait", "60s")
			java := StartFinding(t, kind, address, "java-"+kind, settings...)
			testNoBranches(t, java)
			assert.True(t, strings.HasPrefix(begin(java), tc.Address()))
		})
	}
}

func TestOldJavaClientFindsUsInRedis(t *testing.T) {
	if !*long {
		testenv.LeftTo(t, "make compat")
	}
	t.Parallel()
	address := testenv.Redis(t).Addr()
	tc := testenv.Qiao(t, "--registry-type", "redis", "--registry-redis-server-addr", address, "--registry-wait", "60s")
	java := StartOld(t, "1.4.2", "", "java-old", "registry.type=redis", "registry.redis.serverAddr="+address, "registry.redis.db=0")
	assert.True(t, strings.HasPrefix(begin(java), tc.Address()))
}

func TestUnmodifiedJavaClientFindsUsInEureka(t *testing.T) {
	if !*neighbours {
		testenv.LeftTo(t, "make neighbours")
	}
	t.Parallel()
	url := testenv.Eureka(t).URL()
	tc := testenv.Qiao(t, "--registry-type", "eureka", "--registry-eureka-service-url", url, "--registry-wait", "60s")
	java := StartFinding(t, "eureka", "", "java-eureka", "registry.eureka.serviceUrl="+url)
	testNoBranches(t, java)
	testTCC(t, java)
	assert.True(t, strings.HasPrefix(begin(java), tc.Address()))
}

// An administrator maps the transaction group to our server's cluster in Seata's naming server, which then notifies our
// server. From then on, an unmodified client must find our server there.
func TestUnmodifiedJavaClientFindsUsInANamingServer(t *testing.T) {
	if !*neighbours {
		testenv.LeftTo(t, "make neighbours")
	}
	t.Parallel()
	address := testenv.SeataNamingServer(t).Addr() // it drops a node after 3 s without a heartbeat
	tc := testenv.Qiao(t, "--registry-type", "seata", "--registry-namingserver-server-addr", address, "--registry-namingserver-cluster", "east",
		"--registry-wait", "60s", "--registry-namingserver-heartbeat-period", "100ms")
	response, err := http.Post("http://"+address+"/naming/v1/addGroup?namespace=public&clusterName=east&unitName=&vGroup=default_tx_group", "", nil)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	clients, err := namingserver.New(namingserver.Config{Servers: []string{address}})
	require.NoError(t, err)
	defer func() { require.NoError(t, clients.Close()) }()
	namingtest.AwaitFound(t, clients, tc.Address())
	java := StartFinding(t, "seata", address, "java-seata", "registry.seata.server-addr="+address)
	testNoBranches(t, java)
	assert.True(t, strings.HasPrefix(begin(java), tc.Address()))
}

// An unmodified Java client and our client must get the coordinator's address from the same settings in Apollo.
func TestUnmodifiedJavaClientHasSettingsInApollo(t *testing.T) {
	if !*neighbours {
		testenv.LeftTo(t, "make neighbours")
	}
	t.Parallel()
	testenv.NeedJava(t)
	s := testenv.Apollo(t)
	tc := testenv.Qiao(t)
	s.Release("shop", "seata", map[string]string{"service.vgroupMapping.default_tx_group": "east", "service.east.grouplist": tc.Address()})

	classpath, err := javapeer.Compile("peer", "peer/src/main/java", "-Papollo")
	require.NoError(t, err)
	java := launch(t, classpath, "qiao.Peer", "", "java-apollo", "config.type=apollo", "config.apollo.apolloConfigService=http://"+s.Addr(),
		"config.apollo.appId=shop", "config.apollo.namespace=seata", "apollo.cache-dir="+t.TempDir())
	testNoBranches(t, java)
	assert.True(t, strings.HasPrefix(begin(java), tc.Address()))

	a, err := apollo.New(apollo.Config{Servers: []string{s.Addr()}, AppID: "shop"})
	require.NoError(t, err)
	defer func() { assert.NoError(t, a.Close()) }()
	settings, err := a.Centre("seata").Read(t.Context())
	require.NoError(t, err)
	nodes, err := file.Of("Apollo", settings).Nodes("east")
	require.NoError(t, err)
	assert.Equal(t, []string{tc.Address()}, nodes)
}
