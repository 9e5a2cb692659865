package nacos

import (
	"cmp"
	"context"
	"crypto/md5" // what Nacos compares documents by
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// DefaultDocument is Java's config.nacos.dataId.
const DefaultDocument = "seata.properties"

// codeNoDocument is what Nacos says in errorCode of a document that it does not have.
const codeNoDocument = 300

// Centre is the configuration centre that [Registry.Centre] returns. Pass it to client.FromCentre. It works until the
// Registry is closed. It has these methods:
//
//   - Read(ctx) returns the current settings by key.
//   - Text(ctx) returns the whole document, or "" if there is none.
//   - Watch(ctx, changed) calls changed whenever the settings may have changed, until ctx ends.
type Centre = centre.Centre

// Centre returns Seata's configuration centre in this Nacos, over the same connection: a document in the Registry's
// namespace and in Config.Group. document is its data id, Java's config.nacos.dataId; empty is DefaultDocument. A key that the
// document lacks may have a data id of its own: client.FromCentre and the server look for those that they use. The centre works
// as long as the Registry is not closed.
func (r *Registry) Centre(document string) *Centre {
	return centre.In(documents{r}, cmp.Or(document, DefaultDocument))
}

// CentreFromFile returns the Config with which Seata's own configuration file reaches the configuration centre
// (config.type nacos), and the data id of the document for Registry.Centre. See package file for the file formats.
func CentreFromFile(path string) (cfg Config, document string, err error) {
	get, err := file.CentreSettings(path, "nacos")
	return Config{
		Servers: Servers(get("serverAddr")), Namespace: get("namespace"), Group: get("group"),
		Username: get("username"), Password: get("password"), ContextPath: get("contextPath"),
	}, get("dataId"), err
}

// documents are Nacos's, by their data ids.
type documents struct{ registry *Registry }

// Place implements centre.Keeper.
func (d documents) Place(id string) string {
	cfg := d.registry.cfg
	return fmt.Sprintf("Nacos %s %s/%s/%s", strings.Join(cfg.Servers, ","), cfg.Namespace, d.registry.documents, id)
}

// dataID is how requests name a document.
type dataID struct {
	DataID string `json:"dataId"`
	Group  string `json:"group"`
	Tenant string `json:"tenant"`
}

func (d documents) dataID(id string) dataID {
	tenant := d.registry.cfg.Namespace
	if tenant == "public" { // which has no name here, as in Nacos's own clients
		tenant = ""
	}
	return dataID{id, d.registry.documents, tenant}
}

// text returns a document, which is empty if there is none.
func (d documents) text(ctx context.Context, id string, from *connection) (string, error) {
	a, err := from.call(ctx, "ConfigQueryRequest", struct {
		dataID
		Module string `json:"module"`
	}{d.dataID(id), "config"})
	if a.ErrorCode == codeNoDocument {
		return "", nil
	}
	return a.Content, err
}

// Text implements centre.Keeper.
func (d documents) Text(ctx context.Context, id string) (string, error) {
	from, err := d.registry.connected(ctx)
	if err != nil {
		return "", d.registry.wrap("connect", err)
	}
	text, err := d.text(ctx, id, from)
	if err != nil {
		return "", d.registry.wrap("read the settings in "+id, err)
	}
	return text, nil
}

// Settings implements centre.Keeper: Nacos does not list documents to its clients.
func (d documents) Settings(context.Context) (map[string]string, error) { return nil, nil }

// Setting implements centre.Searched.
func (d documents) Setting(ctx context.Context, key string) (string, error) {
	if strings.ContainsFunc(key, invalidInName) { // such a data id cannot be
		return "", nil
	}
	return d.Text(ctx, key)
}

// Follow implements centre.Keeper.
func (d documents) Follow(ctx context.Context, id string, changed func()) {
	d.FollowAll(ctx, func() []string { return []string{id} }, changed)
}

// FollowAll implements centre.Searched.
func (d documents) FollowAll(ctx context.Context, ids func() []string, changed func()) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if d.watch(ctx, ids, changed) {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// watch does so until something goes wrong. It reports whether it had begun.
func (d documents) watch(ctx context.Context, ids func() []string, changed func()) (begun bool) {
	from, err := d.registry.connected(ctx)
	if err != nil {
		return false // Read says why
	}
	for {
		next := from.next()
		if err := d.listen(ctx, ids(), from); err != nil {
			return begun
		}
		begun = true
		changed() // also at the start for what happened before
		select {
		case <-next:
		case <-from.ended:
			return true
		case <-ctx.Done():
			return true
		}
	}
}

// listen has Nacos tell of the next change over a connection.
func (d documents) listen(ctx context.Context, ids []string, from *connection) error {
	type known struct {
		dataID
		MD5 string `json:"md5"`
	}
	var all []known
	for _, id := range ids {
		if strings.ContainsFunc(id, invalidInName) {
			continue
		}
		text, err := d.text(ctx, id, from)
		if err != nil {
			return err
		}
		sum := ""
		if text != "" {
			whole := md5.Sum([]byte(text))
			sum = hex.EncodeToString(whole[:])
		}
		all = append(all, known{d.dataID(id), sum})
	}
	_, err := from.call(ctx, "ConfigBatchListenRequest", struct {
		Listen   bool    `json:"listen"`
		Contexts []known `json:"configListenContexts"`
		Module   string  `json:"module"`
	}{true, all, "config"})
	return err
}
