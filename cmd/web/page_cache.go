package web

import (
	"bytes"
	"embed"
	"encoding/json"
	"html/template"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// assets are the files of the status page. Only the page itself is a template.
//
//go:embed page.html page.css page.js elements.js graph.js icon.svg
var assets embed.FS

var pageTemplate = template.Must(template.ParseFS(assets, "page.html"))

const (
	pageTTL  = time.Second // how long a page's contents are cached
	maxPages = 8           // number of filters whose contents are cached
)

// A pageCache builds the status page's contents and caches them for pageTTL, separately for each
// path filter. Only one build runs at a time.
type pageCache struct {
	build func(filter string) *Page

	mu     sync.Mutex
	recent []cachedPage // oldest first
}

type cachedPage struct {
	filter  string
	builtAt time.Time
	page    *Page
}

// get returns the contents for filter, and rebuilds them if they have expired. Concurrent requests
// wait for the rebuild.
func (c *pageCache) get(filter string) *Page {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent = slices.DeleteFunc(c.recent, func(p cachedPage) bool { return time.Since(p.builtAt) >= pageTTL })
	if i := slices.IndexFunc(c.recent, func(p cachedPage) bool { return p.filter == filter }); i >= 0 {
		return c.recent[i].page
	}

	if len(c.recent) == maxPages {
		c.recent = slices.Delete(c.recent, 0, 1)
	}
	page := c.build(filter)
	c.recent = append(c.recent, cachedPage{filter, time.Now(), page})
	return page
}

// serveHTML serves the status page. The current status is embedded in the HTML for browsers without
// JavaScript. Other browsers fetch the status from serveJSON.
func (c *pageCache) serveHTML(w http.ResponseWriter, r *http.Request) {
	c.serve(w, r, "text/html; charset=utf-8", func(b *bytes.Buffer, p *Page) error { return pageTemplate.Execute(b, p) })
}

// serveJSON serves the page's contents as /status.json.
func (c *pageCache) serveJSON(w http.ResponseWriter, r *http.Request) {
	c.serve(w, r, "application/json", func(b *bytes.Buffer, p *Page) error { return json.NewEncoder(output.JSONWriter{To: b}).Encode(p) })
}

func (c *pageCache) serve(w http.ResponseWriter, r *http.Request, contentType string, write func(*bytes.Buffer, *Page) error) {
	var b bytes.Buffer
	if err := write(&b, c.get(r.URL.Query().Get("path"))); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", contentType)
	_, _ = w.Write(b.Bytes()) // an error means that the client is gone
}

// serveAsset returns a handler that serves a static embedded file.
func serveAsset(name, contentType string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		text, err := assets.ReadFile(name)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", contentType)
		_, _ = w.Write(text) // an error means that the client is gone
	}
}
