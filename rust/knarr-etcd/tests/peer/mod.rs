//! Runs real etcd processes on loopback, with TLS. The processes end when the test ends.

#![allow(clippy::unwrap_used, reason = "a test")]
#![allow(dead_code, reason = "not every test uses everything")]

use std::io::{Write, read_to_string};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use knarr_etcd::{ConnectError, EtcdStore, Options, TlsFiles};
use knarr_io::SystemClock;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

const DEADLINE: Duration = Duration::from_secs(120);

/// The path of the program `name`, in the same directory as etcd. etcd's path is $ETCD, or the output of
/// tests/programs/etcd.sh.
fn program(name: &str) -> PathBuf {
    static ETCD: OnceLock<PathBuf> = OnceLock::new();
    let etcd = ETCD.get_or_init(|| {
        if let Ok(named) = std::env::var("ETCD") {
            return named.into();
        }
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let printed = Command::new("sh").arg("tests/programs/etcd.sh").current_dir(root).output().unwrap();
        assert!(printed.status.success(), "{}", String::from_utf8_lossy(&printed.stderr));
        String::from_utf8(printed.stdout).unwrap().trim().into()
    });
    etcd.with_file_name(name)
}

/// A cluster of etcd.
pub struct Etcd {
    pub dir: PathBuf,
    names: Vec<String>,
    ports: Vec<(u16, u16)>,
    running: Mutex<Vec<Option<Child>>>,
}

/// A free port below the ephemeral range. An outgoing connection could take an ephemeral port while etcd is down or
/// not yet started.
pub fn free_port() -> u16 {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let first = std::process::id() as usize * 100;
    std::iter::repeat_with(|| u16::try_from(12_000 + (first + COUNT.fetch_add(1, Ordering::Relaxed)) % 8_000).unwrap())
        .find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .unwrap()
}

pub fn wait(what: &str, mut done: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !done() {
        assert!(begin.elapsed() < DEADLINE, "{what} did not happen within {DEADLINE:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub fn signal(process: u32, name: &str) {
    assert!(Command::new("kill").args(["-s", name, &process.to_string()]).status().unwrap().success());
}

/// Reads a metric without labels from the port of etcd's `--listen-metrics-urls`.
pub fn read_metric(port: u16, name: &str) -> f64 {
    let mut connection = TcpStream::connect(("127.0.0.1", port)).unwrap();
    connection.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let text = read_to_string(connection).unwrap();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap().parse().unwrap()
}

/// A CA and a certificate for loopback, for servers and clients: `NAME-ca.crt`, `NAME.crt`, `NAME.key`.
pub fn certificates(dir: &Path, name: &str) {
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &ca).unwrap();
    std::fs::write(dir.join(format!("{name}-ca.crt")), ca.pem()).unwrap();
    std::fs::write(dir.join(format!("{name}.crt")), certificate.pem()).unwrap();
    std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
}

/// Options for a master on the etcd in `dir`.
pub fn options(dir: &Path, members: Vec<String>, name: &str) -> Options {
    let file = |name: &str| dir.join(name);
    Options {
        tls: Some(TlsFiles { ca: file("etcd-ca.crt"), client: Some((file("etcd.crt"), file("etcd.key"))) }),
        ..Options::new(members, "/knarr", "a-cluster", (name, "127.0.0.1:1"), Arc::new(SystemClock))
    }
}

impl Etcd {
    pub fn start(members: usize) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("knarr-etcd-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        certificates(&dir, "etcd");
        let names = (0..members).map(|number| format!("m{number}")).collect();
        let ports = (0..members).map(|_| (free_port(), free_port())).collect();
        let started = Self { dir, names, ports, running: Mutex::new((0..members).map(|_| None).collect()) };
        (0..members).for_each(|member| started.run(member, &[]));
        started
    }

    /// Starts a member, or restarts a killed member.
    pub fn run(&self, member: usize, extra: &[&str]) {
        self.spawn(member, Command::new(program("etcd")), extra);
    }

    /// Starts a member with a simulated slow disk: each sync takes `sync`.
    pub fn run_slowly(&self, member: usize, sync: Duration) {
        let mut traced = Command::new("strace");
        let delay = format!("inject=fsync,fdatasync:delay_exit={}", sync.as_micros());
        // With -D, the child process is etcd itself and not strace.
        traced.args(["-D", "-f", "-qq", "--seccomp-bpf", "-o", "/dev/null"]);
        traced.args(["-e", "trace=fsync,fdatasync", "-e", &delay]);
        traced.arg(program("etcd"));
        self.spawn(member, traced, &[]);
    }

    /// Starts a member that accepts connections, but responds only after `ready_at`, as if it had much data to load.
    pub fn run_ready_at(&self, member: usize, ready_at: Instant) {
        self.run(member, &[]);
        let process = self.running.lock()[member].as_ref().unwrap().id();
        wait("an open port", || TcpStream::connect(self.address(member)).is_ok());
        signal(process, "STOP");
        std::thread::sleep(ready_at.saturating_duration_since(Instant::now()));
        signal(process, "CONT");
    }

    fn spawn(&self, member: usize, mut command: Command, extra: &[&str]) {
        let peers: Vec<_> = self
            .names
            .iter()
            .zip(&self.ports)
            .map(|(name, (_, peer))| format!("{name}=http://127.0.0.1:{peer}"))
            .collect();
        let (client, peer) = self.ports[member];
        let (client, peer) = (format!("https://127.0.0.1:{client}"), format!("http://127.0.0.1:{peer}"));
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.dir.join("log")).unwrap();
        let file = |name: &str| self.dir.join(name);
        let child = command
            .args(["--name", &self.names[member], "--initial-cluster", &peers.join(",")])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .arg("--data-dir")
            .arg(self.data(member))
            .arg("--cert-file")
            .arg(file("etcd.crt"))
            .arg("--key-file")
            .arg(file("etcd.key"))
            .arg("--trusted-ca-file")
            .arg(file("etcd-ca.crt"))
            .arg("--client-cert-auth")
            .args(extra)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.running.lock()[member] = Some(child);
    }

    pub fn data(&self, member: usize) -> PathBuf {
        self.dir.join(&self.names[member])
    }

    pub fn kill(&self, member: usize) {
        if let Some(mut child) = self.running.lock()[member].take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    pub fn address(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.ports[member].0)
    }

    /// Options for a master. A store that loses its state writes the reason into `lost`.
    pub fn options(&self, name: &str, lost: &Arc<Mutex<String>>) -> Options {
        let members = (0..self.names.len()).map(|member| self.address(member)).collect();
        let lost = lost.clone();
        Options {
            on_state_lost: Arc::new(move |why| *lost.lock() = why.to_owned()),
            ..options(&self.dir, members, name)
        }
    }

    /// Opens a store as soon as etcd responds.
    pub fn open(&self, name: &str) -> Arc<EtcdStore> {
        self.open_with(&self.options(name, &Arc::default()))
    }

    pub fn open_with(&self, options: &Options) -> Arc<EtcdStore> {
        let begin = Instant::now();
        loop {
            match EtcdStore::open(options.clone()) {
                Ok(store) => return store,
                Err(ConnectError::Unreachable { .. }) if begin.elapsed() < DEADLINE => {
                    std::thread::sleep(Duration::from_millis(50));
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Runs etcdctl, and returns its output.
    pub fn ctl(&self, arguments: &[&str]) -> String {
        let file = |name: &str| self.dir.join(name);
        let done = Command::new(program("etcdctl"))
            .args(["--endpoints", &self.address(0), "--cacert"])
            .arg(file("etcd-ca.crt"))
            .arg("--cert")
            .arg(file("etcd.crt"))
            .arg("--key")
            .arg(file("etcd.key"))
            .args(arguments)
            .output()
            .unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        (0..self.names.len()).for_each(|member| self.kill(member));
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
