package redis

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// Config locates Redis and selects the coordinator nodes. Only Address is required.
type Config struct {
	// Address is Redis's host:port.
	Address string
	// Cluster is the name under which the coordinator's nodes are registered. Java clients map their transaction
	// service group to this name. Default "default".
	Cluster string
	// Username and Password are needed if Redis requires authentication. An empty Username means Redis's default user.
	Username, Password string
	// Database is the number of the database.
	Database int
	// TLS enables and configures TLS. Nil means no TLS.
	TLS *tls.Config
	// Logger receives warnings about invalid entries, and about another process that is registered with a node's
	// address. Nil means slog.Default.
	Logger *slog.Logger
}

// FromFile reads a Config from a Seata configuration file whose registry.type is redis. It selects the cluster that
// serves the transaction service group; an empty group means "default_tx_group". See package file for the file formats.
func FromFile(path, group string) (Config, error) {
	s, cluster, err := file.Registry(path, "redis", group)
	if err != nil {
		return Config{}, err
	}
	cfg := Config{Address: s.Get("registry.redis.serverAddr"), Password: s.Get("registry.redis.password"), Cluster: cluster}
	if number := s.Get("registry.redis.db"); number != "" {
		cfg.Database, err = strconv.Atoi(number)
		if err != nil {
			return Config{}, fmt.Errorf("%w %s: registry.redis.db is %q: want a number", file.ErrConfig, path, number)
		}
	}
	return cfg, nil
}

// withDefaults validates cfg and returns a copy with the defaults filled in.
func (cfg Config) withDefaults() (Config, error) {
	if err := naming.Check(cfg.Address); err != nil {
		return cfg, fmt.Errorf("registry in Redis: its address: %w", err)
	}
	if cfg.Cluster == "" {
		cfg.Cluster = "default"
	}
	// Java splits keys at the underscore, and the characters *?[]\^ are special in Redis's key patterns.
	isForbidden := func(r rune) bool { return r <= ' ' || r == 0x7f || strings.ContainsRune("_*?[]\\^", r) }
	if strings.ContainsFunc(cfg.Cluster, isForbidden) {
		return cfg, fmt.Errorf(`registry in Redis: cluster %q: want a name without blanks, underlines, control characters and *?[]\^`, cfg.Cluster)
	}
	if cfg.Username != "" && cfg.Password == "" {
		return cfg, errors.New("registry in Redis: a username is given without a password")
	}
	if cfg.Database < 0 {
		return cfg, fmt.Errorf("registry in Redis: database %d: want 0 or more", cfg.Database)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	return cfg, nil
}
