package apollo

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha1" // with which Apollo signs
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

const (
	// pollFor is longer than a config service holds an answer back: 60 s, unless it is told otherwise.
	pollFor = 90 * time.Second
	// contentKey is the only item of a namespace that is one text.
	contentKey = "content"
)

// App is an application in Apollo. It is safe for concurrent use.
type App struct {
	cfg     Config
	servers []*webapi.Server
}

// New returns an App. It connects when it is first used.
func New(cfg Config) (*App, error) {
	cfg, servers, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return &App{cfg, servers}, nil
}

// Close disconnects from Apollo; pending requests fail. Close the Client that uses the App first. It may be called
// more than once.
func (a *App) Close() error {
	for _, s := range a.servers {
		s.Close()
	}
	return nil
}

// Centre returns Seata's configuration centre in a namespace of the application, Java's config.apollo.namespace; empty is
// DefaultNamespace. Each item is a setting. A namespace whose name ends in .yml, .yaml, .json, .xml or .txt is one text,
// such as a document with settings or with the rules of Sentinel. The centre works as long as the App is not closed.
func (a *App) Centre(namespace string) centre.Complete {
	return &source{app: a, namespace: cmp.Or(namespace, DefaultNamespace)}
}

// call asks a config service, with a signature if the application has an access key.
func (a *App) call(ctx context.Context, s *webapi.Server, q webapi.Question, answer any) error {
	if a.cfg.Secret != "" {
		q.Header = signature(a.cfg.AppID, a.cfg.Secret, q.Target(), time.Now())
	}
	_, err := s.Ask(ctx, q, answer)
	if webapi.Refused(err, http.StatusUnauthorized) {
		return fmt.Errorf("%s: the secret of the access key of %s is missing or wrong, or this machine's clock is a minute off: %w", s.Address, a.cfg.AppID, err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.Address, err)
	}
	return nil
}

// signature is the header of a request for a path with its query, as Apollo's clients sign it.
func signature(appID, secret, target string, now time.Time) http.Header {
	at := strconv.FormatInt(now.UnixMilli(), 10)
	sum := hmac.New(sha1.New, []byte(secret))
	sum.Write([]byte(at + "\n" + target))
	return http.Header{
		"Authorization": {"Apollo " + appID + ":" + base64.StdEncoding.EncodeToString(sum.Sum(nil))},
		"Timestamp":     {at},
	}
}

// source is one namespace.
type source struct {
	app       *App
	namespace string
	// lastChange is Apollo's latest notification. A config service that has not seen it reads its database again.
	lastChange atomic.Pointer[json.RawMessage]
}

// String implements centre.Source.
func (s *source) String() string {
	cfg := s.app.cfg
	return fmt.Sprintf("Apollo %s %s/%s/%s", strings.Join(cfg.Servers, ","), cfg.AppID, cfg.Cluster, s.namespace)
}

// isText reports whether the namespace is one text.
func (s *source) isText() bool {
	return slices.Contains([]string{".yml", ".yaml", ".json", ".xml", ".txt"}, path.Ext(s.namespace))
}

// items returns what the namespace has, from one config service.
func (s *source) items(ctx context.Context, from *webapi.Server) (map[string]string, error) {
	if !validName.MatchString(s.namespace) {
		return nil, errors.New("the name of a namespace has letters, digits and - _ . only")
	}
	q := webapi.Question{Method: http.MethodGet, Path: "/configs/" + s.app.cfg.AppID + "/" + s.app.cfg.Cluster + "/" + s.namespace}
	if news := s.lastChange.Load(); news != nil {
		q.Query = url.Values{"messages": {string(*news)}}
	}
	var a struct {
		Configurations map[string]string `json:"configurations"`
	}
	err := s.app.call(ctx, from, q, &a)
	if webapi.Refused(err, http.StatusNotFound) { // nothing has been released there
		return nil, nil
	}
	return a.Configurations, err
}

// all returns what the namespace has, from any config service.
func (s *source) all(ctx context.Context) (map[string]string, error) {
	var trouble error
	for _, n := range rand.Perm(len(s.app.servers)) {
		items, err := s.items(ctx, s.app.servers[n])
		if err == nil {
			return items, nil
		}
		trouble = errors.Join(trouble, err)
	}
	return nil, fmt.Errorf("%s: read the settings: %w", s, trouble)
}

// Text implements centre.Document.
func (s *source) Text(ctx context.Context) (string, error) {
	if !s.isText() {
		return "", fmt.Errorf("%s is no text: it has items; name a namespace of another format, such as %s.json", s, s.namespace)
	}
	items, err := s.all(ctx)
	return items[contentKey], err
}

// Read implements centre.Source.
func (s *source) Read(ctx context.Context) (map[string]string, error) {
	items, err := s.all(ctx)
	if err != nil || !s.isText() {
		return items, err
	}
	settings, err := file.Document(s.namespace, []byte(items[contentKey]))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s, err)
	}
	return settings, nil
}

// Watch implements centre.Source.
func (s *source) Watch(ctx context.Context, changed func()) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if s.watch(ctx, s.app.servers[rand.N(len(s.app.servers))], changed) {
			attempt = 0
		}
		naming.Pause(ctx, attempt)
	}
}

// notification is what Apollo says of a namespace, or what is known of it.
type notification struct {
	Namespace string          `json:"namespaceName"`
	ID        int64           `json:"notificationId"`
	Messages  json.RawMessage `json:"messages,omitempty"`
}

// watch asks one config service until something goes wrong. It reports whether it had begun.
func (s *source) watch(ctx context.Context, from *webapi.Server, changed func()) (begun bool) {
	if _, err := s.items(ctx, from); err != nil { // who asks for news waits, also if there is nothing yet
		return false // Read says why
	}
	changed() // for what happened before
	for known := int64(-1); ; {
		about, err := json.Marshal([]notification{{Namespace: s.namespace, ID: known}})
		if err != nil {
			return true
		}
		var news []notification
		err = s.app.call(ctx, from, webapi.Question{Method: http.MethodGet, Path: "/notifications/v2", Wait: pollFor, Query: url.Values{
			"appId": {s.app.cfg.AppID}, "cluster": {s.app.cfg.Cluster}, "notifications": {string(about)},
		}}, &news)
		if err != nil && !webapi.Refused(err, http.StatusNotModified) {
			return true
		}
		for _, n := range news {
			known = n.ID
			s.lastChange.Store(&n.Messages)
			changed()
		}
	}
}
