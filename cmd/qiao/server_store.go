package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/move"
	"github.com/qiao-tx/qiao/storage/redis"
	"github.com/qiao-tx/qiao/storage/sqldb"
)

// openStore opens the store that store.mode names, unless it is half a copy.
func openStore(ctx context.Context, cfg *config.Config, address string, logger *slog.Logger) (daemon.Opened, error) {
	opened, err := openStoreOf(ctx, cfg, address, logger)
	if err != nil {
		return opened, err
	}
	// A node of a cluster knows that only when it leads: see joinCluster.
	if m, ok := opened.Store.(storage.Movable); ok && opened.Node == nil {
		if err := move.Unfinished(ctx, m); err != nil {
			return daemon.Opened{}, errors.Join(fmt.Errorf("the store in %s: %w", opened.Place, err), m.Close())
		}
	}
	return opened, nil
}

// openStoreOf opens the store that store.mode names.
func openStoreOf(ctx context.Context, cfg *config.Config, address string, logger *slog.Logger) (daemon.Opened, error) {
	if strings.EqualFold(cfg.StoreMode, "db") {
		return openDatabaseStore(ctx, cfg, address, logger)
	}
	if strings.EqualFold(cfg.StoreMode, "redis") {
		return openRedisStore(ctx, cfg, address, logger)
	}
	// Hardly anything that the store reads now becomes garbage, and to look for some would take a fifth of the time.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	return daemon.OpenEmbedded(ctx, cfg, address, logger)
}

func openDatabaseStore(ctx context.Context, cfg *config.Config, address string, logger *slog.Logger) (daemon.Opened, error) {
	db := cfg.DB
	password, err := readPassword("store.db.password-file", db.PasswordFile)
	if err != nil {
		return daemon.Opened{}, err
	}
	kind := strings.ToLower(db.Type)
	dsn, err := sqldb.DSN(kind, db.URL, db.User, password)
	if err != nil {
		return daemon.Opened{}, fmt.Errorf("store.db.url: %w", err)
	}
	place := protocol.HideCredentials(db.URL) // some Java drivers take them there
	store, err := sqldb.Open(ctx, sqldb.Config{
		Type: kind, DSN: dsn, PasswordNow: passwordNow(db.PasswordFile, password), CreateTables: db.CreateTables, Existing: db.Existing, Connections: db.Connections, Address: address, Lease: db.NodeLease,
		Logger: logger,
	})
	if err != nil {
		return daemon.Opened{}, fmt.Errorf("open the store in %s: %w", place, err)
	}
	if warning := store.Warning(); warning != "" {
		logger.Warn(warning)
	}
	logger.Info("the store is open", "url", place, "worker", store.WorkerID(), "transactions", store.Stats().Globals)
	return daemon.Opened{Store: store, Worker: store.WorkerID, Place: place}, nil
}

// readPassword reads the file that a setting names, if it names one.
func readPassword(setting, file string) (string, error) {
	if file == "" {
		return "", nil
	}
	password, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("%s: %w", setting, err)
	}
	return strings.TrimRight(string(password), "\r\n"), nil
}

// passwordNow returns a function that reads the file again, as the password may change while the server runs. While the file is missing
// or empty, the last password holds. It is nil without a file, and for one that can be read only once, such as a pipe.
func passwordNow(file, first string) func() string {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	var last atomic.Value
	last.Store(first)
	return func() string {
		if password, err := readPassword("password-file", file); err == nil && password != "" {
			last.Store(password)
		}
		return last.Load().(string)
	}
}

func openRedisStore(ctx context.Context, cfg *config.Config, address string, logger *slog.Logger) (daemon.Opened, error) {
	redis.SilenceLibrary()
	r := cfg.Redis
	password, err1 := readPassword("store.redis.password-file", r.PasswordFile)
	sentinelPassword, err2 := readPassword("store.redis.sentinel.password-file", r.SentinelPasswordFile)
	if err := errors.Join(err1, err2); err != nil {
		return daemon.Opened{}, err
	}
	mode := strings.ToLower(r.Mode)
	place := "Redis " + map[string]string{
		redis.Single: net.JoinHostPort(r.Host, strconv.Itoa(r.Port)), redis.Sentinel: r.MasterName + " of " + r.SentinelHosts,
		redis.Cluster: "cluster " + r.ClusterNodes,
	}[mode]
	var dial func(ctx context.Context, network, address string) (net.Conn, error)
	if r.TLS {
		source, err := certs.Open(certs.Files{Cert: r.CertFile, Key: r.KeyFile, CA: r.CAFile}, logger)
		if err != nil {
			return daemon.Opened{}, fmt.Errorf("store.redis: %w", err)
		}
		dial = source.DialOther
	}
	store, err := redis.Open(ctx, redis.Config{
		Dial: dial,
		Mode: mode, Address: net.JoinHostPort(r.Host, strconv.Itoa(r.Port)),
		MasterName: r.MasterName, Sentinels: config.Hosts(r.SentinelHosts), SentinelUser: r.SentinelUser, SentinelPassword: sentinelPassword,
		Nodes: config.Hosts(r.ClusterNodes), HashTag: r.HashTag, User: r.User, Password: password, Database: r.Database,
		PasswordNow: passwordNow(r.PasswordFile, password),
		Connections: r.Connections, WaitReplicas: r.WaitReplicas, WaitTimeout: r.WaitTimeout,
		Node: address, Lease: r.NodeLease, Logger: logger,
	})
	if err != nil {
		return daemon.Opened{}, fmt.Errorf("open the store in %s: %w", place, err)
	}
	logger.Info("the store is open", "place", place, "worker", store.WorkerID(), "transactions", store.Stats().Globals)
	return daemon.Opened{Store: store, WorkerID: store.WorkerID(), Place: place}, nil
}
