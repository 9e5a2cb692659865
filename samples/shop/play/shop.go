package play

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

// ErrInconsistent means that the report says what differs.
var ErrInconsistent = errors.New("the shop's books do not agree")

// Answers that a customer gets.
const (
	placed  = "placed"
	failed  = "failed"  // nothing was changed, or it is being undone
	unknown = "unknown" // nobody answered, or the answer does not tell
	// A refusal is the answer that begins with this word.
	refused = "refused: "
)

// shop is one that runs: its programs and their databases.
type shop struct {
	dir       string
	mariadb   *child.Process // nil unless it was started for this shop
	databases *databases
	fleet     *fleet
}

// openShop makes the databases, with what the shop has at first, and starts the programs.
// With a watch, the services reach the coordinator through it.
func openShop(ctx context.Context, cfg Config, first goods, w *watch) (s *shop, err error) {
	s = &shop{}
	defer func() {
		if err != nil {
			err = s.close(err)
		}
	}()
	if s.dir, err = os.MkdirTemp("", "qiao-shop-"); err != nil {
		return s, err
	}
	if cfg.MySQL == "" && cfg.needsServer() {
		if s.mariadb, cfg.MySQL, err = startMariaDB(ctx, s.dir); err != nil {
			return s, err
		}
	}
	if s.databases, err = openDatabases(ctx, s.dir, cfg.MySQL); err != nil {
		return s, err
	}
	if cfg.Programs.Spring != nil {
		s.databases.leaveUndo = inSpring
	}
	if err := s.databases.seed(ctx, first); err != nil {
		return s, err
	}
	s.fleet, err = startFleet(ctx, cfg, s.dir, s.databases, w)
	return s, err
}

// close ends what runs and removes the shop's files. After a failure the logs stay, and the
// databases where the books do not agree; the error says where they are.
func (s *shop) close(failure error) error {
	err := failure
	if s.fleet != nil {
		err = errors.Join(err, s.fleet.stop())
	}
	if s.databases != nil {
		err = errors.Join(err, s.databases.close(errors.Is(failure, ErrInconsistent) && s.mariadb == nil))
	}
	if s.mariadb != nil {
		err = errors.Join(err, s.mariadb.Stop(), os.RemoveAll(filepath.Join(s.dir, mariaDBData)))
	}
	logs, _ := filepath.Glob(filepath.Join(s.dir, "*.log")) // the pattern is right
	if err == nil || errors.Is(err, context.Canceled) || len(logs) == 0 {
		return errors.Join(err, os.RemoveAll(s.dir))
	}
	return fmt.Errorf("%w\n(what is left to look at is in %s)", err, s.dir)
}

// post places an order. The error is for what no shop answers.
func (s *shop) post(ctx context.Context, customer *http.Client, o service.Order) (answer, reason string, err error) {
	body, err := json.Marshal(o)
	if err != nil {
		return "", "", err
	}
	url := "http://" + s.fleet.services["order"].Address + "/orders"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return "", "", err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := customer.Do(req)
	if err != nil {
		return "", "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	if err != nil {
		return "", "", err
	}
	reason = strings.TrimSpace(string(text))
	switch resp.StatusCode {
	case http.StatusOK:
		return placed, "", nil
	case service.StatusRefused:
		return refused + reason, "", nil
	case service.StatusFailed:
		return failed, reason, nil
	case service.StatusUnknown:
		return unknown, reason, nil
	}
	return "", "", fmt.Errorf("%s: %s: %s", url, resp.Status, reason)
}

// metrics are the coordinator's; of several the highest values, as a node of a cluster may know less than another.
func (s *shop) metrics(ctx context.Context) (scrape.Values, error) {
	if s.fleet.coordinator != nil {
		return scrape.Fetch(ctx, "http://"+s.fleet.coordinator.Address+"/metrics")
	}
	all := scrape.Values{}
	for _, address := range s.fleet.elsewhere {
		values, err := scrape.Fetch(ctx, "http://"+address+"/metrics")
		if err != nil {
			return nil, err
		}
		for name, value := range values {
			all[name] = max(all[name], value)
		}
	}
	return all, nil
}
