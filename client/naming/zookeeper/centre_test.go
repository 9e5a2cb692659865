//go:build linux

package zookeeper_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/centre/centretest"
	"github.com/qiao-tx/qiao/client/naming/etcd"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/zookeeper"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestCentreConformance(t *testing.T) {
	centretest.System{
		Start: func(t *testing.T) centretest.Server {
			s := server{testenv.ZooKeeper(t)}
			_, _, err := connectDirectly(t, s.Address()).Exists("/") // Warm up: the first session of a cold JVM may exceed the centre's timeout.
			require.NoError(t, err)
			return s
		},
		Open: func(t *testing.T, address string) centre.Source {
			r, err := zookeeper.New(zookeeper.Config{Servers: []string{address}, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			t.Cleanup(func() { assert.NoError(t, r.Close()) })
			return r.Centre("")
		},
		Put: func(t *testing.T, s centretest.Server, document string) {
			writeSetting(t, s, "seata.properties", document)
		},
		Set: writeSetting,
	}.Run(t)
}

// writeSetting stores a setting in the same way as Java's script zk-config.sh. An empty value deletes the setting.
func writeSetting(t *testing.T, s centretest.Server, key, value string) {
	c := connectDirectly(t, s.Address())
	path := "/seata/" + key
	if value == "" {
		require.NoError(t, c.Delete(path, -1))
		return
	}
	_, err := c.Create("/seata", nil, 0, zk.WorldACL(zk.PermAll))
	if !errors.Is(err, zk.ErrNodeExists) {
		require.NoError(t, err)
	}
	_, err = c.Create(path, []byte(value), 0, zk.WorldACL(zk.PermAll))
	if errors.Is(err, zk.ErrNodeExists) {
		_, err = c.Set(path, []byte(value), -1)
	}
	require.NoError(t, err)
}

func TestCentreFromFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "registry.conf")
	require.NoError(t, os.WriteFile(path, []byte(`registry { type = "file" }
config {
  type = "zk"
  zk { serverAddr = "a:2181,b:2181", username = "seata", password = "secret", nodePath = "/seata/client.yml" }
}`), 0o600))
	cfg, document, err := zookeeper.CentreFromFile(path)
	require.NoError(t, err)
	assert.Equal(t, zookeeper.Config{Servers: []string{"a:2181", "b:2181"}, Username: "seata", Password: "secret"}, cfg)
	assert.Equal(t, "/seata/client.yml", document)
	_, err = file.New(path, "shop")
	require.ErrorContains(t, err, "as config.type is zk it may be in that configuration centre, which client.FromCentre reads")
	_, _, err = etcd.CentreFromFile(path)
	require.ErrorContains(t, err, `config.type is "zk", not etcd3`)
}

// A client that is not allowed to read the settings must get an error that says so, and that omits the password.
func TestCentreWithWrongPassword(t *testing.T) {
	t.Parallel()
	s := testenv.ZooKeeper(t)
	c := connectDirectly(t, s.Addr())
	_, err := c.Create("/seata", nil, 0, zk.DigestACL(zk.PermAll, "seata", "secret"))
	require.NoError(t, err)
	for password, allowed := range map[string]bool{"secret": true, "wrong": false} {
		r, err := zookeeper.New(zookeeper.Config{Servers: []string{s.Addr()}, Username: "seata", Password: password})
		require.NoError(t, err)
		settings, err := testenv.Answer(t, r.Centre("").Read)
		if allowed {
			require.NoError(t, err)
			assert.Empty(t, settings)
		} else {
			require.ErrorContains(t, err, "not authenticated")
			assert.NotContains(t, err.Error(), password)
		}
		require.NoError(t, r.Close())
	}
}
