package cli

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// A browser is a headless Chromium with a single page. The test controls it with the DevTools
// protocol, over a pair of pipes.
type browser struct {
	t       *testing.T
	to      *os.File
	from    *bufio.Reader
	session string // DevTools session of the page; empty until open is called
	calls   int
}

// startBrowser starts a browser that can resolve only the loopback address. It is closed at the end
// of the test.
func startBrowser(t *testing.T) *browser {
	t.Helper()
	program, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("needs chromium")
	}

	commands, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	from, answers, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command(program, "--headless", "--remote-debugging-pipe", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
		"--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir="+t.TempDir())
	cmd.ExtraFiles = []*os.File{commands, answers} // descriptors 3 and 4
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	commands.Close()
	answers.Close()

	b := &browser{t: t, to: to, from: bufio.NewReader(from)}
	limit := time.AfterFunc(3*time.Minute, func() { _ = cmd.Process.Kill() })
	t.Cleanup(func() {
		b.session = ""
		b.call("Browser.close", nil, nil)
		_ = cmd.Wait()
		limit.Stop()
		to.Close()
		from.Close()
	})
	return b
}

// call sends a DevTools command and waits for the response. If result is not nil, the response is
// decoded into it.
func (b *browser) call(method string, parameters map[string]any, result any) {
	b.t.Helper()
	b.calls++
	text, err := json.Marshal(map[string]any{"id": b.calls, "method": method, "params": parameters})
	if b.session != "" {
		text, err = json.Marshal(map[string]any{"id": b.calls, "method": method, "params": parameters, "sessionId": b.session})
	}
	if err != nil {
		b.t.Fatal(err)
	}
	if _, err := b.to.Write(append(text, 0)); err != nil {
		b.t.Fatalf("%s: %v", method, err)
	}

	for {
		text, err := b.from.ReadBytes(0)
		if err != nil {
			b.t.Fatalf("%s: the browser ended: %v", method, err)
		}
		var answer struct {
			ID     int
			Result json.RawMessage
			Error  *struct{ Message string }
		}
		if err := json.Unmarshal(text[:len(text)-1], &answer); err != nil {
			b.t.Fatalf("%s: %v in %s", method, err, text)
		}
		switch {
		case answer.ID != b.calls: // an event
			continue
		case answer.Error != nil:
			b.t.Fatalf("%s: %s", method, answer.Error.Message)
		case result != nil:
			if err := json.Unmarshal(answer.Result, result); err != nil {
				b.t.Fatalf("%s: %v in %s", method, err, answer.Result)
			}
		}
		return
	}
}

// open navigates the page to url.
func (b *browser) open(url string) {
	b.t.Helper()
	if b.session == "" {
		var target struct{ TargetID string }
		b.call("Target.createTarget", map[string]any{"url": "about:blank"}, &target)
		var page struct{ SessionID string }
		b.call("Target.attachToTarget", map[string]any{"targetId": target.TargetID, "flatten": true}, &page)
		b.session = page.SessionID
	}
	b.call("Page.navigate", map[string]any{"url": url}, nil)
}

// eval returns the value of a JavaScript expression in the page.
func (b *browser) eval(expression string) any {
	b.t.Helper()
	var answer struct {
		Result           struct{ Value any }
		ExceptionDetails *struct{ Exception struct{ Description string } }
	}
	b.call("Runtime.evaluate", map[string]any{"expression": expression, "returnByValue": true}, &answer)
	if answer.ExceptionDetails != nil {
		b.t.Fatalf("%s: %s", expression, answer.ExceptionDetails.Exception.Description)
	}
	return answer.Result.Value
}

// await waits until a JavaScript expression is true. Exceptions count as false.
func (b *browser) await(expression string) {
	b.t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if b.eval(`(() => { try { return Boolean(`+expression+`) } catch { return false } })()`) == true {
			return
		}
		if time.Now().After(end) {
			b.t.Fatalf("never true: %s\n%v", expression, b.eval("document.body?.innerText"))
		}
	}
}

// texts returns the text of each element that matches a CSS selector, one per line.
func (b *browser) texts(selector string) string {
	b.t.Helper()
	return fmt.Sprint(b.eval(`Array.from(document.querySelectorAll(` + "`" + strings.TrimSpace(selector) + "`" + `), (e) => e.textContent).join("\n")`))
}

// awaitTexts waits until the elements that match a CSS selector have the expected text, which is
// given with one line per element.
func (b *browser) awaitTexts(selector, want string) {
	b.t.Helper()
	b.await(fmt.Sprintf(`Array.from(document.querySelectorAll(%q), (e) => e.textContent).join("\n") === %q`, selector, want))
}
