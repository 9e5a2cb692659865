package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

const (
	// DefaultDocument is the default key of the settings document. It is also the default of Java's config.etcd3.key.
	DefaultDocument = "seata.properties"
	// maxSettings limits the number of settings that are read for each key prefix.
	maxSettings = 10_000
)

// Centre is the configuration centre that [Registry.Centre] returns. Pass it to client.FromCentre. It works until the
// Registry is closed. It has these methods:
//
//   - Read(ctx) returns the current settings by key.
//   - Text(ctx) returns the whole document, or "" if there is none.
//   - Watch(ctx, changed) calls changed whenever the settings may have changed, until ctx ends.
type Centre = centre.Centre

// Centre returns Seata's configuration centre in the same etcd. It shares the Registry's connection, and works until
// the Registry is closed.
//
// document is the key of the settings document, like Java's config.etcd3.key. An empty string means DefaultDocument.
func (r *Registry) Centre(document string) *Centre {
	return centre.In(store{r}, cmp.Or(document, DefaultDocument))
}

// CentreFromFile reads the location of the configuration centre from a Seata configuration file whose config.type is
// etcd3. It returns the Config for New, and the document's key for Registry.Centre. See package file for the file
// formats.
func CentreFromFile(path string) (cfg Config, document string, err error) {
	get, err := file.CentreSettings(path, "etcd3")
	return Config{Endpoints: Endpoints(get("serverAddr"))}, get("key"), err
}

// store implements centre.Keeper, the storage behind a configuration centre, on
// etcd's keys and values. Settings are either in one document, or under individual
// keys.
type store struct{ registry *Registry }

// Place implements centre.Keeper.
func (s store) Place(key string) string {
	return "etcd " + strings.Join(s.registry.cfg.Endpoints, ",") + " " + key
}

// Text implements centre.Keeper.
func (s store) Text(ctx context.Context, key string) (string, error) {
	client, err := s.registry.getClient(ctx)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	found, err := client.Get(ctx, key)
	if err != nil {
		return "", s.registry.wrap("read the settings in "+key, err)
	}
	s.registry.checkRevision(found.Header.GetRevision()) // This restarts the watches if etcd has lost its data.
	if found.Count == 0 {
		return "", nil
	}
	return string(found.Kvs[0].Value), nil
}

// Settings implements centre.Keeper.
func (s store) Settings(ctx context.Context) (map[string]string, error) {
	client, err := s.registry.getClient(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()

	var reads []clientv3.Op
	for _, prefix := range centre.Prefixes {
		reads = append(reads, clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithLimit(maxSettings)))
	}
	found, err := client.Txn(ctx).Then(reads...).Commit()
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		err = fmt.Errorf("%w: %w", centre.ErrForbidden, err)
	}
	if err != nil {
		return nil, s.registry.wrap("read the settings under "+strings.Join(centre.Prefixes, "*, ")+"*", err)
	}

	values := make(map[string]string)
	for _, response := range found.Responses {
		for _, kv := range response.GetResponseRange().GetKvs() {
			values[string(kv.Key)] = string(kv.Value)
		}
	}
	return values, nil
}

// Follow implements centre.Keeper.
func (s store) Follow(ctx context.Context, key string, changed func()) {
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { s.registry.follow(ctx, changed, key) })
	for _, prefix := range centre.Prefixes {
		watching.Go(func() { s.registry.follow(ctx, changed, prefix, clientv3.WithPrefix()) })
	}
}
