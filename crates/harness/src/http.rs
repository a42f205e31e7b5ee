//! A blocking client of the HTTP API.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use super::WAIT_TIMEOUT;
use super::node::Spec;
use super::sandbox::{Sandbox, run};

/// The HTTP token of all nodes in the tests.
pub const TOKEN: &str = "the-token-of-the-tests";

/// The name in the certificate of the tests.
pub const SITE: &str = "game.example";

/// A request. It carries the token, unless a test changes that.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub target: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

/// A response whose body has not been read yet.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The names are in lower case.
    headers: Vec<(String, String)>,
    socket: BufReader<TcpStream>,
}

impl Request {
    /// Creates a request from its method and target, such as `GET /readyz`.
    pub fn new(line: &str) -> Self {
        let (method, target) = line.split_once(' ').expect("a method and a target");
        let request = Self {
            method: method.to_owned(),
            target: target.to_owned(),
            headers: Vec::new(),
            body: Vec::new(),
        };
        request
            .header("host", "localhost")
            .header("authorization", &format!("Bearer {TOKEN}"))
    }

    /// Sets a header, whose name is in lower case.
    pub fn header(self, name: &str, value: &str) -> Self {
        let mut request = self.without(name);
        request.headers.push((name.to_owned(), value.to_owned()));
        request
    }

    pub fn without(mut self, header: &str) -> Self {
        self.headers.retain(|(name, _)| name != header);
        self
    }

    pub fn json(mut self, body: &str) -> Self {
        self.body = body.into();
        self.header("content-type", "application/json")
    }

    /// Sets a body of any bytes, as JSON.
    pub fn bytes(self, body: &[u8]) -> Self {
        let body = body.to_vec();
        Self {
            body,
            ..self.json("")
        }
    }

    /// Sends the request on a connection of its own, and reads the head of the response.
    pub fn send(&self, to: SocketAddr) -> io::Result<Response> {
        let request = self.clone().header("connection", "close");
        request.send_on(&TcpStream::connect(to)?)
    }

    /// Like [`send`](Self::send), on a connection that stays open.
    pub fn send_on(&self, mut socket: &TcpStream) -> io::Result<Response> {
        // A web server may respond before it has read the whole request.
        let sent = socket.write_all(&[self.head().as_bytes(), &self.body].concat());
        Response::on(socket).map_err(|error| sent.err().unwrap_or(error))
    }

    /// The request without its body.
    pub fn head(&self) -> String {
        let mut head = format!("{} {} HTTP/1.1\r\n", self.method, self.target);
        for (name, value) in &self.headers {
            head += &format!("{name}: {value}\r\n");
        }
        head + &format!("content-length: {}\r\n\r\n", self.body.len())
    }
}

impl Response {
    /// Reads the head of the next response on a connection.
    pub fn on(socket: &TcpStream) -> io::Result<Self> {
        socket.set_read_timeout(Some(WAIT_TIMEOUT))?;
        let mut socket = BufReader::new(socket.try_clone()?);
        let first = line(&mut socket)?;
        let status = first.split(' ').nth(1).and_then(|it| it.parse().ok());
        let mut headers = Vec::new();
        while let Some((name, value)) = line(&mut socket)?.split_once(':') {
            headers.push((name.to_lowercase(), value.trim().to_owned()));
        }
        Ok(Self {
            status: status.ok_or(io::ErrorKind::InvalidData)?,
            headers,
            socket,
        })
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(it, _)| it == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The next chunk of the body. Empty at its end.
    pub fn piece(&mut self) -> io::Result<String> {
        let is_chunked = self.header("transfer-encoding") == Some("chunked");
        let len = match is_chunked {
            true => u64::from_str_radix(&line(&mut self.socket)?, 16).ok(),
            false => self.header("content-length").and_then(|it| it.parse().ok()),
        };
        let mut piece = String::new();
        let mut reader = self.socket.by_ref().take(len.unwrap_or(u64::MAX));
        reader.read_to_string(&mut piece)?;
        match is_chunked {
            true => drop(line(&mut self.socket)?),
            false => self
                .headers
                .insert(0, ("content-length".to_owned(), "0".to_owned())),
        }
        Ok(piece)
    }

    /// The remainder of the body.
    pub fn text(&mut self) -> io::Result<String> {
        let mut text = String::new();
        loop {
            match self.piece()? {
                end if end.is_empty() => return Ok(text),
                piece => text += &piece,
            }
        }
    }

    /// The remainder of the body as JSON. Null if it is not JSON.
    pub fn json(&mut self) -> io::Result<Value> {
        Ok(serde_json::from_str(&self.text()?).unwrap_or_default())
    }
}

/// The value of the sample `name` in the text of `/metrics`.
pub fn sample(metrics: &str, name: &str) -> Option<f64> {
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value?.parse().ok()
}

/// The address of the named node's HTTP API.
pub fn http_addr(sandbox: &Sandbox, name: &str) -> SocketAddr {
    sandbox.addr(21580 + u16::from(name.as_bytes()[0] - b'a'))
}

/// Enables a node's HTTP API at [`http_addr`], with [`TOKEN`].
pub fn with_http(sandbox: &Sandbox, spec: Spec) -> Spec {
    let (file, addr) = (sandbox.path("token"), http_addr(sandbox, spec.short()));
    if !file.exists() {
        write_token(&file);
    }
    spec.option("--http", &addr.to_string())
        .option("--http-token-file", &file.to_string_lossy())
}

/// Writes [`TOKEN`] into a file that only this user can read.
pub fn write_token(file: &std::path::Path) {
    let mut draft =
        tempfile::NamedTempFile::new_in(file.parent().expect("a directory")).expect("a file");
    writeln!(draft, "{TOKEN}").expect("a file");
    draft.persist(file).expect("a file");
}

/// Writes a certificate for [`SITE`] into `statekeeper.pem`, and its key into
/// `statekeeper.pem.key`.
pub fn make_certificate(sandbox: &Sandbox) {
    let mut openssl = sandbox.command("openssl");
    let line =
        format!("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={SITE}");
    openssl.args(line.split(' ')).current_dir(sandbox.path(""));
    openssl.args(["-out", "statekeeper.pem", "-keyout", "statekeeper.pem.key"]);
    let ended = run(openssl, "");
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

fn line(socket: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut line = String::new();
    match socket.read_line(&mut line)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line.trim_end().to_owned()),
    }
}
