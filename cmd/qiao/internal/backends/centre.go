package backends

import (
	"context"
	"log/slog"
	"path/filepath"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/centre/apollo"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/consul"
	"github.com/qiao-tx/qiao/client/naming/etcd"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/nacos"
	"github.com/qiao-tx/qiao/client/naming/zookeeper"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/server/config"
)

// OpenCentre returns a source that reads settings from the configuration centre c, and a function that closes it. The
// centre is a file, Nacos, Apollo, Consul, etcd or ZooKeeper. The source does not connect until it is first read.
func OpenCentre(c *config.Centre, log *slog.Logger) (source centre.Source, closeCentre func() error, err error) {
	at, err := c.Place()
	if err != nil {
		return nil, nil, err
	}
	if at.System == "file" {
		return file.NewCentre(filepath.FromSlash(at.Document)), func() error { return nil }, nil
	}
	password, secure, err := readCredentials(c.PasswordFile, c.Secure, log)
	if err != nil {
		return nil, nil, err
	}
	var system centres
	switch at.System {
	case "nacos":
		system, err = centresOf(nacos.New(nacos.Config{
			Servers: nacos.Servers(at.Hosts), Namespace: at.In["namespace"], Group: at.In["group"],
			Username: c.Username, Password: password, TLS: secure, Logger: log,
		}))
	case "apollo":
		system, err = centresOf(apollo.New(apollo.Config{
			Servers: naming.List(at.Hosts), AppID: at.In["appId"], Cluster: at.In["cluster"], Secret: password, TLS: secure,
		}))
	case "consul":
		system, err = centresOf(consul.New(consul.Config{Address: at.Hosts, Token: password, TLS: secure, Logger: log}))
	case "etcd":
		system, err = centresOf(etcd.New(etcd.Config{Endpoints: etcd.Endpoints(at.Hosts), Username: c.Username, Password: password, TLS: secure, Logger: log}))
	default:
		system, err = centresOf(zookeeper.New(zookeeper.Config{Servers: zookeeper.Servers(at.Hosts), Username: c.Username, Password: password, TLS: secure, Logger: log}))
	}
	if err != nil {
		return nil, nil, err
	}
	return advisedCentre{centre.Asking(system.open(at.Document), config.KeysInCentre)}, system.close, nil
}

// advisedCentre wraps a configuration centre, and extends its TLS errors with advice on which setting to change.
type advisedCentre struct{ centre.Source }

func (a advisedCentre) Read(ctx context.Context) (map[string]string, error) {
	settings, err := a.Source.Read(ctx)
	return settings, certs.Other{
		Name: "the configuration centre", Encrypt: "set config.tls", Authorities: "config.ca-file", Own: "config.cert-file",
	}.Explain(err)
}

// centres is a client of a system that stores configuration documents: Apollo, or a registry such as Nacos. open
// returns the source for one document.
type centres struct {
	open  func(document string) centre.Source
	close func() error
}

// adaptCentreClient adapts the results of a client's New function to the type centreClient. It is generic because each
// client's Centre method returns a different concrete type.
func centresOf[C centre.Source](system interface {
	Centre(document string) C
	Close() error
}, err error) (centres, error) {
	if err != nil {
		return centres{}, err
	}
	return centres{func(document string) centre.Source { return system.Centre(document) }, system.Close}, nil
}
