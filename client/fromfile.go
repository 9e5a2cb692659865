package client

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/qiao-tx/qiao/client/naming/file"
)

// ErrRegistry means that Seata's configuration file names a registry of a type other than "file". See FromFile.
var ErrRegistry = errors.New("the nodes are in a registry")

// FromFile reads a Config from one of Seata's configuration files: the seatago.yml of seata-go, or Java's
// application.yml, registry.conf or .properties file. Package client/naming/file describes the formats. FromFile reads
// the application id, the transaction service group, the codec, the compressor and the coordinator's addresses. You can
// change the other fields before calling Open.
//
// If the coordinator is listed in a registry such as etcd, Nacos or Eureka, the error wraps ErrRegistry, and the
// returned Config is complete except for its Resolver. Get the Resolver from the registry's package, whose FromFile
// reads the same file.
func FromFile(path string) (Config, error) {
	settings, err := file.Read(path)
	if err != nil {
		return Config{}, err
	}
	cfg := Config{
		// Read the name literally, without expanding placeholders. Open branches and credentials are tied to the name,
		// so it must never change.
		ApplicationID: cmp.Or(settings.Literal("application-id"), settings.Literal("applicationId"), settings.Literal("spring.application.name")),
		Group:         cmp.Or(settings.Get("tx-service-group"), settings.Get("txServiceGroup")),
		Codec:         settings.Get("transport.serialization"),
		Compressor:    settings.Get("transport.compressor"),
	}
	if strings.Contains(cfg.ApplicationID, "${") {
		slog.Warn("placeholders in the application's name are not filled in; write the name itself, or set Config.ApplicationID",
			"file", path, "name", cfg.ApplicationID)
	}
	if cfg.ApplicationID == "" {
		return cfg, fmt.Errorf("%w %s: seata.application-id is missing: it names the application", file.ErrConfig, path)
	}

	// This maps Seata's registry types to the packages below client/naming.
	packages := map[string]string{
		"etcd3": "etcd", "zk": "zookeeper", "redis": "redis", "nacos": "nacos", "consul": "consul", "eureka": "eureka",
		"seata": "namingserver",
	}
	if kind := settings.RegistryType(); !strings.EqualFold(kind, "file") {
		remedy := "implement naming.Resolver for it, or list the nodes in the file"
		if name := packages[strings.ToLower(kind)]; name != "" {
			remedy = fmt.Sprintf("set Resolver to the naming.Resolver of package client/naming/%s, whose FromFile reads this file", name)
		}
		if strings.EqualFold(kind, "raft") {
			remedy = "set Addresses to the nodes of the cluster; each of Qiao's forwards requests to the leader"
		}
		return cfg, fmt.Errorf("%s: registry.type is %s: %w: %s", path, kind, ErrRegistry, remedy)
	}
	cfg.Resolver, err = file.New(path, cfg.Group)
	return cfg, err
}
