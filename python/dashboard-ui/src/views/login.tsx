import { Message } from "../components/basics";
import { token } from "../route";

/** For a link that was opened without a token. The link stays, and its page appears once there is one. */
export function LoginPage({ rejected }: { rejected: boolean }) {
  return (
    <form
      class="card login"
      onSubmit={(event) => {
        event.preventDefault();
        const entered = String(new FormData(event.currentTarget).get("token"));
        token.set(entered.replace(/.*token=/, "").trim());
      }}
    >
      <h1>knarr dashboard</h1>
      <p>
        Paste the URL that <code>knarr dashboard</code> printed, or open it in another tab.
      </p>
      {rejected && <Message tone="warning">The token is not valid. Each start of the command has a new one.</Message>}
      <div class="toolbar">
        <input type="password" name="token" aria-label="URL or token" placeholder="URL or token" autocomplete="off" />
        <button type="submit">Open</button>
      </div>
    </form>
  );
}
