package config

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre"
)

// The table of Seata's keys in package centre must agree with the Seata aliases of the settings.
func TestKeysForServers(t *testing.T) {
	defaults := Default()
	settings := Settings(&defaults)
	for _, s := range settings {
		for _, alias := range s.seataAliases {
			of := centre.Find(alias.name).Server
			if FromCentre(s.Key) == "" {
				assert.Empty(t, of, "%s is no setting of a centre", alias.name)
			} else {
				assert.Equal(t, s.Key, of, alias.name)
			}
		}
	}
	names := targetsByName(settings)
	for _, k := range centre.Keys() {
		if k.Server != "" {
			assert.Equal(t, k.Server, names[canonicalKey(k.Name)].settingKey, k.Name)
		}
	}
	known := make(map[string]bool)
	for _, s := range settings {
		known[s.Key] = true
	}
	for key := range centreSettings {
		assert.True(t, known[key], key)
	}
}

func TestCentreIsWeakerThanTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "qiao.yaml")
	require.NoError(t, os.WriteFile(path, []byte("max-branches: 7"), 0o600))
	from := func(settings map[string]string) (*Loaded, error) {
		return Load(Sources{File: path, Centre: settings, CentreName: "ZooKeeper"})
	}
	l, err := from(map[string]string{
		"qiao.max-branches": "8", "qiao.max-requests": "9", "transport.rpcTcRequestTimeout": "30000", "seata.transport.shutdown.wait": "5",
		"qiao.data": "/elsewhere", "qiao.max-request": "10", "server.port": "7091",
	})
	require.NoError(t, err)
	assert.Equal(t, 7, l.MaxBranches)
	assert.Equal(t, 9, l.MaxRequests)
	assert.Equal(t, 30*time.Second, l.AnswerTimeout)
	assert.Equal(t, 5*time.Second, l.RegistryLeaveWait)
	assert.Equal(t, Default().Data, l.Data)
	assert.Equal(t, Default().Listen, l.Listen)
	assert.Equal(t, "ZooKeeper: qiao.max-requests", l.Origin("max-requests"))
	assert.Equal(t, []string{
		"ZooKeeper: qiao.data is ignored: each server has it in its own file, its environment or a flag",
		"ZooKeeper: qiao.max-request names no setting and is ignored",
	}, l.Warnings)
	_, err = from(map[string]string{"qiao.max-requests": "many"})
	require.ErrorContains(t, err, `qiao.max-requests: "many" is not a whole number`)
}

func TestPlaceOfACentre(t *testing.T) {
	none := map[string]string{}
	for address, want := range map[string]Place{
		"zookeeper://a:2181,b:2181":                       {"zookeeper", "a:2181,b:2181", "", none},
		"zookeeper://a:2181/seata/seataServer.properties": {"zookeeper", "a:2181", "/seata/seataServer.properties", none},
		"etcd://a:2379/seataServer.properties":            {"etcd", "a:2379", "seataServer.properties", none},
		"consul://a:8500/seataServer.properties":          {"consul", "a:8500", "seataServer.properties", none},
		"nacos://a:8848/s.yml?group=G&namespace=shop":     {"nacos", "a:8848", "s.yml", map[string]string{"group": "G", "namespace": "shop"}},
		"apollo://a:8080,b:8080/?appId=shop":              {"apollo", "a:8080,b:8080", "", map[string]string{"appId": "shop"}},
		"file:///etc/seata/seata.properties":              {"file", "", "/etc/seata/seata.properties", none},
	} {
		at, err := (&Centre{Address: address}).Place()
		require.NoError(t, err)
		assert.Equal(t, want, at)
	}
	for address, want := range map[string]string{
		"zookeeper":                     "want zookeeper://host:port",
		"git://a:8080":                  "want zookeeper://host:port",
		"zookeeper:///seata":            "the host is missing",
		"file://etc/seata.properties":   "want file:///path",
		"etcd://root:secret@a:2379":     "config.centre has credentials",
		"apollo://a:8080/?app=shop":     "app is unknown: want appId and cluster",
		"nacos://a:8848/x?group=%zz":    "invalid URL escape",
		"apollo://u:secret@a:8080/?b=1": "config.centre has credentials",
	} {
		_, err := (&Centre{Address: address}).Place()
		require.ErrorContains(t, err, want, address)
		assert.NotContains(t, err.Error(), "secret")
	}
}
