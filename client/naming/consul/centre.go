package consul

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// DefaultDocument is the default key of the settings document. It is also the default of Java's config.consul.key.
const DefaultDocument = "seata.properties"

// Centre is the configuration centre that [Registry.Centre] returns. Pass it to client.FromCentre. It works until the
// Registry is closed. It has these methods:
//
//   - Read(ctx) returns the current settings by key.
//   - Text(ctx) returns the whole document, or "" if there is none.
//   - Watch(ctx, changed) calls changed whenever the settings may have changed, until ctx ends.
type Centre = centre.Centre

// Centre returns Seata's configuration centre in Consul's key/value store. It works until the Registry is closed.
//
// document is the key of the settings document, like Java's config.consul.key. An empty string means DefaultDocument.
func (r *Registry) Centre(document string) *Centre {
	return centre.In(store{r}, cmp.Or(document, DefaultDocument))
}

// CentreFromFile reads the location of the configuration centre from a Seata configuration file whose config.type is
// consul. It returns the Config for New, and the document's key for Registry.Centre. See package file for the file
// formats.
func CentreFromFile(path string) (cfg Config, document string, err error) {
	get, err := file.CentreSettings(path, "consul")
	return Config{Address: get("serverAddr"), Token: get("aclToken")}, get("key"), err
}

// store implements centre.Keeper, the storage behind a configuration centre, on
// Consul's key/value store. Settings are either in one document, or under individual
// keys.
type store struct{ registry *Registry }

// Place implements centre.Keeper.
func (s store) Place(key string) string { return "Consul " + s.registry.agent.Address + " " + key }

// kvPair is an entry of the key/value store.
type kvPair struct {
	Key   string
	Value []byte // base64 in Consul's JSON
}

// get returns the entry of a key, if there is one.
func (s store) get(ctx context.Context, key string, since queryMeta) ([]kvPair, queryMeta, error) {
	return s.read(ctx, key, url.Values{}, since)
}

// withPrefix returns all entries whose keys start with prefix.
func (s store) withPrefix(ctx context.Context, prefix string, since queryMeta) ([]kvPair, queryMeta, error) {
	return s.read(ctx, prefix, url.Values{"recurse": {"true"}}, since)
}

// read queries the key/value store. A missing key is not an error. since is the
// metadata of an earlier response. Unless it is zero, the query blocks until the
// data changes.
func (s store) read(ctx context.Context, key string, query url.Values, since queryMeta) (found []kvPair, meta queryMeta, err error) {
	meta, err = s.registry.read(ctx, "/v1/kv/"+key, query, since, &found)
	if webapi.Refused(err, http.StatusNotFound) {
		err = nil
	}
	return found, meta, err
}

// Text implements centre.Keeper.
func (s store) Text(ctx context.Context, key string) (string, error) {
	found, _, err := s.get(ctx, key, queryMeta{})
	if err != nil {
		return "", s.registry.wrap("read the settings in "+key, err)
	}
	if len(found) == 0 {
		return "", nil
	}
	return string(found[0].Value), nil
}

// Settings implements centre.Keeper.
func (s store) Settings(ctx context.Context) (map[string]string, error) {
	values := make(map[string]string)
	for _, prefix := range centre.Prefixes {
		found, _, err := s.withPrefix(ctx, prefix, queryMeta{})
		if webapi.Refused(err, http.StatusForbidden) {
			err = fmt.Errorf("%w: %w", centre.ErrForbidden, err)
		}
		if err != nil {
			return nil, s.registry.wrap("read the settings under "+strings.Join(centre.Prefixes, "*, ")+"*", err)
		}
		for _, k := range found {
			values[k.Key] = string(k.Value)
		}
	}
	return values, nil
}

// Follow implements centre.Keeper.
func (s store) Follow(ctx context.Context, key string, changed func()) {
	var watching sync.WaitGroup
	defer watching.Wait()
	watch := func(key string, query func(context.Context, string, queryMeta) ([]kvPair, queryMeta, error)) {
		watching.Go(func() {
			follow(ctx, changed, func(ctx context.Context, since queryMeta) (queryMeta, error) {
				_, meta, err := query(ctx, key, since)
				return meta, err
			})
		})
	}
	watch(key, s.get)
	for _, prefix := range centre.Prefixes {
		watch(prefix, s.withPrefix)
	}
}
