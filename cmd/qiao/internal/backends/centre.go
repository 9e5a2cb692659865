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
	place, err := c.Place()
	if err != nil {
		return nil, nil, err
	}
	if place.System == "file" {
		return file.NewCentre(filepath.FromSlash(place.Document)), func() error { return nil }, nil
	}
	password, secure, err := readCredentials(c.PasswordFile, c.Secure, log)
	if err != nil {
		return nil, nil, err
	}
	var client centreClient
	switch place.System {
	case "nacos":
		client, err = adaptCentreClient(nacos.New(nacos.Config{
			Servers: nacos.Servers(place.Hosts), Namespace: place.In["namespace"], Group: place.In["group"],
			Username: c.Username, Password: password, TLS: secure, Logger: log,
		}))
	case "apollo":
		client, err = adaptCentreClient(apollo.New(apollo.Config{
			Servers: naming.List(place.Hosts), AppID: place.In["appId"], Cluster: place.In["cluster"], Secret: password, TLS: secure,
		}))
	case "consul":
		client, err = adaptCentreClient(consul.New(consul.Config{Address: place.Hosts, Token: password, TLS: secure, Logger: log}))
	case "etcd":
		client, err = adaptCentreClient(etcd.New(etcd.Config{Endpoints: etcd.Endpoints(place.Hosts), Username: c.Username, Password: password, TLS: secure, Logger: log}))
	default:
		client, err = adaptCentreClient(zookeeper.New(zookeeper.Config{Servers: zookeeper.Servers(place.Hosts), Username: c.Username, Password: password, TLS: secure, Logger: log}))
	}
	if err != nil {
		return nil, nil, err
	}
	// Some centres cannot list their keys. centre.Asking makes Read look up the
	// server's keys one by one in such a centre.
	return tlsAdviceCentre{centre.Asking(client.open(place.Document), config.KeysInCentre)}, client.close, nil
}

// tlsAdviceCentre wraps a configuration centre, and extends its TLS errors with advice on which setting to change.
type tlsAdviceCentre struct{ centre.Source }

func (a tlsAdviceCentre) Read(ctx context.Context) (map[string]string, error) {
	settings, err := a.Source.Read(ctx)
	return settings, certs.Other{
		Name: "the configuration centre", Encrypt: "set config.tls", Authorities: "config.ca-file", Own: "config.cert-file",
	}.Explain(err)
}

// centreClient is a client of a system that stores configuration documents: Apollo, or a registry such as Nacos. open
// returns the source for one document.
type centreClient struct {
	open  func(document string) centre.Source
	close func() error
}

// adaptCentreClient adapts the results of a client's New function to the type centreClient. It is generic because each
// client's Centre method returns a different concrete type.
func adaptCentreClient[C centre.Source](system interface {
	Centre(document string) C
	Close() error
}, err error) (centreClient, error) {
	if err != nil {
		return centreClient{}, err
	}
	return centreClient{func(document string) centre.Source { return system.Centre(document) }, system.Close}, nil
}
