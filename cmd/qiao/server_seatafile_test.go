package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
)

// startOnSeataFile starts a server on an application.yml with the given keys under "seata:", and locks a row there.
func startOnSeataFile(t *testing.T, seata string) *serverProcess {
	t.Helper()
	file := filepath.Join(t.TempDir(), "application.yml")
	require.NoError(t, os.WriteFile(file, []byte("spring.application.name: seata-server\nseata:"+seata), 0o600))
	server := startServerProcess(t, t.TempDir(), "--config", file)
	c := server.client(testDatabase)
	require.Equal(t, protocol.ResultSuccess, c.register(c.begin(longTimeout), protocol.TypeAT, testDatabase, "stock:1").Code)
	return server
}

func TestSeatasFileGivesTheDatabasePassword(t *testing.T) {
	t.Parallel()
	flags := onDatabase(t)
	value := make(map[string]string)
	for i := 0; i < len(flags); i += 2 {
		value[flags[i]] = flags[i+1]
	}
	password, err := os.ReadFile(value["--store-db-password-file"])
	require.NoError(t, err)
	require.NotEqual(t, "\n", string(password), "the database must require a password")

	server := startOnSeataFile(t, fmt.Sprintf(`
  store:
    mode: db
    db:
      datasource: druid
      db-type: %s
      url: %s
      user: %s
      password: %s`, value["--store-db-type"], value["--store-db-url"], value["--store-db-user"], password))
	server.kill()
	require.Contains(t, server.stderr.String(), "are ignored: spring.*, store.db.datasource")
}

func TestSeatasFileGivesTheRedisPasswords(t *testing.T) {
	t.Parallel()
	redis := testenv.Redis(t)
	redis.Do(t, "ACL SETUSER tc on >hunter2 ~* &* +@all")
	redis.Do(t, "ACL SETUSER default -@all") // a connection without a password would use the default user
	host, port, err := net.SplitHostPort(redis.Addr())
	require.NoError(t, err)

	server := startOnSeataFile(t, fmt.Sprintf(`
  store:
    mode: redis
    redis:
      single: {host: %s, port: %s}
      user: tc
      password: hunter2
  registry:
    type: redis
    wait: 1m # fail the start unless the server has registered
    redis:
      server-addr: %s
      username: tc
      password: hunter2`, host, port, redis.Addr()))
	server.kill()
	require.NotContains(t, server.stderr.String(), "hunter2")
}
