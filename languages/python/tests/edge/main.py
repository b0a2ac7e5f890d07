"""A FastAPI application with SQLModel, state in memory, a periodic task and a WebSocket."""

import asyncio
import contextvars
import errno
import importlib
import os
import selectors
import socket
import sqlite3
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from typing import Annotated

import anyio
from fastapi import (
    BackgroundTasks,
    Depends,
    FastAPI,
    HTTPException,
    Request,
    UploadFile,
    WebSocket,
)
from sqlmodel import Field, Session, SQLModel, create_engine, select

engine = create_engine(f"sqlite:///{os.environ['DATABASE']}")
state = {"count": 0, "ticks": 0, "notes": []}


class NewItem(SQLModel):
    name: str = Field(min_length=2)
    price: float = Field(gt=0)


class Item(NewItem, table=True):
    id: int | None = Field(default=None, primary_key=True)


async def tick():
    while True:
        await asyncio.sleep(0.02)
        state["ticks"] += 1


@asynccontextmanager
async def lifespan(_):
    SQLModel.metadata.create_all(engine)
    task = asyncio.create_task(tick())
    yield
    task.cancel()
    print("closed after", state["count"], flush=True)


def open_session():
    with Session(engine) as session:
        yield session


Database = Annotated[Session, Depends(open_session)]
app = FastAPI(lifespan=lifespan)


@app.middleware("http")
async def interleave(request, call_next):
    return await call_next(request)


@app.post("/items", status_code=201)
def create(new: NewItem, session: Database, tasks: BackgroundTasks) -> Item:
    item = Item.model_validate(new)
    session.add(item)
    session.commit()
    session.refresh(item)
    tasks.add_task(state["notes"].append, item.name)
    return item


@app.get("/items/{number}")
def read(number: int, session: Database) -> Item:
    if item := session.exec(select(Item).where(Item.id == number)).first():
        return item
    raise HTTPException(404, "no such item")


@app.get("/count")
async def count():
    state["count"] += 1
    return state["count"]


@app.get("/state")
async def read_state():
    before = state["ticks"]
    while state["ticks"] == before or not state["notes"]:
        await asyncio.sleep(0.01)
    return state["notes"]


@app.get("/threads")
async def threads():
    return await asyncio.to_thread(lambda: asyncio.run(asyncio.sleep(0.01, "nested")))


@app.get("/back")
async def back():
    """One function calls back into the loop, and another waits for a later one."""
    loop, event = asyncio.get_running_loop(), threading.Event()

    def call():
        return asyncio.run_coroutine_threadsafe(asyncio.sleep(0.01, 1), loop).result()

    return await asyncio.gather(
        asyncio.to_thread(call),
        asyncio.to_thread(event.wait),
        anyio.to_thread.run_sync(event.set),
    )


class Account(threading.local):
    def __init__(self, user):
        self.user = user


@app.get("/locals")
async def locals_of_threads():
    """Two functions and the loop overlap, and each keeps its own values."""
    account, variable = Account("nobody"), contextvars.ContextVar("user", default=None)
    entered, finished, lock = threading.Event(), threading.Event(), threading.RLock()
    threads = {threading.get_ident()}

    def log_in(user):
        seen = [account.user, variable.get()]
        account.user = user
        variable.set(user)
        threads.add(threading.current_thread().ident)
        return seen

    def first():
        seen = log_in("first")
        entered.set()
        try:
            raise PermissionError
        except PermissionError:
            finished.wait()
        return [*seen, account.user, variable.get()]

    def second():
        entered.wait()
        seen = log_in("second")
        finished.set()
        return [*seen, "PermissionError" in traceback.format_exc()]

    async def meanwhile():
        while not entered.is_set():
            await asyncio.sleep(0.01)
        return account.user

    async def run(function):
        return await asyncio.get_running_loop().run_in_executor(None, function)

    account.user = "loop"
    seen = await asyncio.gather(run(first), run(second), meanwhile())
    with lock:
        is_shared = await asyncio.to_thread(lock.acquire, blocking=False)
    return seen, account.user, len(threads), is_shared


@app.get("/executor")
async def executor_with_one_thread():
    """Its functions share their values, and do not overlap."""
    local, loop = threading.local(), asyncio.get_running_loop()
    variable = contextvars.ContextVar("owner", default="")

    def initialize():
        local.steps = []
        variable.set("pool")

    def work(name, seconds):
        local.steps.append(name + variable.get())
        threading.Event().wait(seconds)
        local.steps.append(name)
        return "".join(local.steps)

    async def run(*args):
        return await loop.run_in_executor(pool, work, *args), variable.get()

    with ThreadPoolExecutor(1, initializer=initialize) as pool:
        return await asyncio.gather(run("a", 1.2), run("b", 0))


@app.get("/lock")
async def lock_of_a_task():
    """A function waits for a lock that a task holds."""
    lock = threading.Lock()
    lock.acquire()
    asyncio.get_running_loop().call_later(0.01, lock.release)
    await asyncio.to_thread(lock.acquire)
    lock.release()
    return "acquired"


@app.get("/refused")
def refused_connection():
    """A connection that has failed has no peer, and a second attempt learns why."""
    with socket.socket() as deaf, socket.socket() as client:
        deaf.bind(("127.0.0.1", 0))
        client.setblocking(False)
        client.connect_ex(deaf.getsockname())
        with selectors.DefaultSelector() as selector:
            selector.register(client, selectors.EVENT_WRITE)
            selector.select()
        try:
            return client.getpeername()
        except OSError:
            return errno.errorcode[client.connect_ex(deaf.getsockname())]


@app.get("/search")
def search():
    """This statement also makes SQLModel use the node's SQLite."""
    seen = []
    for name in (os.environ["DATABASE"], ":memory:", ":memory:"):
        with closing(sqlite3.connect(name)) as db:
            db.row_factory = sqlite3.Row
            db.executescript("CREATE VIRTUAL TABLE notes USING fts5(text); -- once")
            with db:
                rows = [{"text": "green tea"}, {"text": "coffee"}]
                seen.append(
                    db.executemany("INSERT INTO notes VALUES (:text)", rows).rowcount
                )
            db.execute("INSERT INTO notes VALUES ('black tea')")
            db.rollback()
            sql = "SELECT highlight(notes, 0, '[', ']') AS hit FROM notes(?)"
            seen += map(dict, db.execute(sql, ["tea"]))
    return seen


@app.get("/late")
def late():
    bcrypt = importlib.import_module("bcr" + "ypt")
    return bcrypt.hashpw(b"secret", b"$2b$04$abcdefghijklmnopqrstuu").decode()


@app.post("/upload")
async def upload(file: UploadFile):
    return file.filename, len(await file.read())


@app.post("/json")
async def parse(request: Request):
    try:
        return len(await request.json())
    except RecursionError:
        return "RecursionError"


@app.get("/slow")
async def slow():
    print("slow request", flush=True)
    await asyncio.sleep(3)
    return "finished"


@app.websocket("/socket")
async def echo(socket: WebSocket):
    await socket.accept()
    await socket.send_text((await socket.receive_text()).upper())
    await socket.close()
